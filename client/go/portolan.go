// Package portolan registers gRPC's xds:/// resolver, and makes it leave a silent control plane within seconds.
//
//	import _ "portolan.dev/client"
//
// It applies to every xDS server whose bootstrap credentials are "tls" or "insecure". Connections to backends are unchanged.
package portolan

import (
	"encoding/json"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	_ "google.golang.org/grpc/xds" // registers the resolver
	"google.golang.org/grpc/xds/bootstrap"
)

const (
	// The shortest interval that gRPC allows.
	pingInterval = 10 * time.Second
	// On Linux, this also limits how long a load report may stay unacknowledged.
	timeout = 3 * time.Second
)

func init() {
	for _, name := range []string{"tls", "insecure"} {
		stock := bootstrap.GetChannelCredentials(name)
		if stock == nil {
			panic(fmt.Sprintf("portolan: grpc-go %s has no %q bootstrap credentials; use 1.85", grpc.Version, name))
		}
		bootstrap.RegisterChannelCredentials(builder{stock})
	}
}

type builder struct{ bootstrap.ChannelCredentials }

func (b builder) Build(config json.RawMessage) (credentials.Bundle, func(), error) {
	stock, cleanup, err := b.ChannelCredentials.Build(config)
	if err != nil {
		return nil, nil, err
	}
	return bundle{stock}, cleanup, nil
}

type bundle struct{ credentials.Bundle }

// DialOptions is called by gRPC's xDS client, which applies the result after its own options.
func (bundle) DialOptions() []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingInterval, Timeout: timeout}),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: timeout}),
	}
}
