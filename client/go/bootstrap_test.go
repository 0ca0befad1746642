package portolan

import "testing"

func TestOnlyPortolanIsPinged(t *testing.T) {
	bootstrap := []byte(`{
		"xds_servers": [
			{"channel_creds": [{"type": "tls", "config": {"ca_certificate_file": "ca"}}], "server_features": ["portolan_accepts_pings"]},
			{"channel_creds": [{"type": "insecure"}], "server_features": ["portolan_accepts_pings"]}],
		"authorities": {"other": {"xds_servers": [{"channel_creds": [{"type": "tls"}]}, {"channel_creds": [{"type": "insecure"}]}]}}}`)
	for _, it := range []struct {
		kind, config string
		expected     bool
	}{
		{"tls", `{ "ca_certificate_file":"ca" }`, true},
		{"tls", `{"ca_certificate_file": "unlisted"}`, false},
		{"tls", "", false},
		{"insecure", "", false},
	} {
		if acceptsPings(bootstrap, it.kind, []byte(it.config)) != it.expected {
			t.Errorf("%+v", it)
		}
	}
}
