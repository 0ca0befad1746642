// Package portolan registers gRPC's xds:/// resolver and Portolan's picker, and makes gRPC leave a silent control plane within seconds.
//
//	import _ "portolan.dev/client"
//
// It applies to xDS servers whose bootstrap credentials are "tls" or "insecure".
package portolan

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	_ "google.golang.org/grpc/xds" // registers the resolver
	"google.golang.org/grpc/xds/bootstrap"
)

const (
	policyName = "portolan.LeastLoaded"
	// The shortest interval that gRPC allows.
	pingInterval = 10 * time.Second
	// On Linux, this also limits how long a load report may stay unacknowledged.
	timeout = 3 * time.Second
)

func init() {
	hasPicker := registerPicker()
	if !hasPicker {
		log.Printf("portolan: the picker is not available with grpc-go %s in this build; using its stock policy", grpc.Version)
	}
	for _, name := range []string{"tls", "insecure"} {
		stock := bootstrap.GetChannelCredentials(name)
		if stock == nil {
			panic(fmt.Sprintf("portolan: grpc-go %s has no %q bootstrap credentials; use 1.86", grpc.Version, name))
		}
		bootstrap.RegisterChannelCredentials(builder{stock, hasPicker})
	}
}

type builder struct {
	bootstrap.ChannelCredentials
	hasPicker bool
}

func (b builder) Build(config json.RawMessage) (credentials.Bundle, func(), error) {
	stock, cleanup, err := b.ChannelCredentials.Build(config)
	if err != nil {
		return nil, nil, err
	}
	var options []grpc.DialOption
	if b.hasPicker {
		options = append(options, grpc.WithChainStreamInterceptor(advertisePicker))
	}
	if acceptsPings(readBootstrap(), b.Name(), config) {
		options = append(options,
			grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingInterval, Timeout: timeout}),
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: timeout}))
	}
	return &bundle{stock, options}, cleanup, nil
}

type bundle struct {
	credentials.Bundle
	options []grpc.DialOption
}

// DialOptions is called by gRPC's xDS client, which applies the result after its own options.
func (b *bundle) DialOptions() []grpc.DialOption { return b.options }

func advertisePicker(
	ctx context.Context, stream *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return open(metadata.AppendToOutgoingContext(ctx, "portolan-lb-policies", policyName), stream, conn, method, options...)
}
