package portolan

import (
	"encoding/json"
	"os"
	"reflect"
	"slices"
)

type servers struct {
	Servers []struct {
		Credentials []struct {
			Type   string `json:"type"`
			Config any    `json:"config"`
		} `json:"channel_creds"`
		Features []string `json:"server_features"`
	} `json:"xds_servers"`
}

// readBootstrap returns nothing if the bootstrap cannot be read, which gRPC reports itself.
func readBootstrap() []byte {
	if file := os.Getenv("GRPC_XDS_BOOTSTRAP"); file != "" {
		text, _ := os.ReadFile(file)
		return text
	}
	return []byte(os.Getenv("GRPC_XDS_BOOTSTRAP_CONFIG"))
}

// acceptsPings returns whether only Portolan's servers have these credentials. gRPC does not say which server it dials, and
// others close a connection that pings them often.
func acceptsPings(bootstrap []byte, kind string, config json.RawMessage) bool {
	var parsed struct {
		servers
		Authorities map[string]servers `json:"authorities"`
	}
	var wanted any
	if json.Unmarshal(bootstrap, &parsed) != nil || len(config) > 0 && json.Unmarshal(config, &wanted) != nil {
		return false
	}
	all := parsed.Servers
	for _, authority := range parsed.Authorities {
		all = append(all, authority.Servers...)
	}
	isListed := false
	for _, server := range all {
		for _, credentials := range server.Credentials {
			if credentials.Type == kind && reflect.DeepEqual(credentials.Config, wanted) {
				if !slices.Contains(server.Features, "portolan_accepts_pings") {
					return false
				}
				isListed = true
			}
		}
	}
	return isListed
}
