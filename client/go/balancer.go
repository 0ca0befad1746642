//go:build !portolan_stock_policy

package portolan

// The picker as a load balancing policy of grpc-go (gRFC A52). Only this file uses the balancer interface.

import (
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/endpointsharding"
	"google.golang.org/grpc/balancer/pickfirst"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/experimental/balancer/weight"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/status"
)

// registerPicker returns whether the library supports the policy.
func registerPicker() bool {
	builder, isBuilder := any(policy{}).(balancer.Builder)
	if !isBuilder || balancer.Get(pickfirst.Name) == nil {
		return false
	}
	balancer.Register(builder)
	return true
}

type policy struct{}

func (policy) Name() string { return policyName }

func (policy) Build(parent balancer.ClientConn, options balancer.BuildOptions) balancer.Balancer {
	l := &locality{ClientConn: parent, stats: resolver.NewEndpointMap[*stats](), settled: time.Now()}
	return connections{endpointsharding.NewBalancer(l, options, balancer.Get(pickfirst.Name).Build, endpointsharding.Options{})}
}

// connections keeps every endpoint connected.
type connections struct{ balancer.Balancer }

func (c connections) UpdateClientConnState(state balancer.ClientConnState) error {
	// Outlier detection ejects through the health listener.
	return c.Balancer.UpdateClientConnState(balancer.ClientConnState{ResolverState: pickfirst.EnableHealthListener(state.ResolverState)})
}

// locality replaces the round-robin picker of its connections.
type locality struct {
	balancer.ClientConn
	// mu also guards all stats and pools.
	mu      sync.Mutex
	stats   *resolver.EndpointMap[*stats]
	settled time.Time
}

func (l *locality) UpdateState(state balancer.State) {
	var members []member
	var children []balancer.Picker
	l.mu.Lock()
	before := l.stats
	l.stats = resolver.NewEndpointMap[*stats]()
	for _, child := range endpointsharding.ChildStatesFromPicker(state.Picker) {
		s, isKnown := before.Get(child.Endpoint)
		// What answers after a failed connection may be a new process.
		if !isKnown || child.State.ConnectivityState == connectivity.TransientFailure {
			s = newStats()
		}
		l.stats.Set(child.Endpoint, s)
		if child.State.ConnectivityState == connectivity.Ready {
			members = append(members, member{s, float64(max(weight.FromEndpoint(child.Endpoint).Weight, 1))})
			children = append(children, child.State.Picker)
		}
	}
	l.mu.Unlock()
	if len(members) > 0 {
		state.Picker = &picker{&l.mu, newPool(members, &l.settled, rand.Uint64()), children}
	}
	l.ClientConn.UpdateState(state)
}

type picker struct {
	mu       *sync.Mutex
	pool     *pool
	children []balancer.Picker
}

func (p *picker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	began := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pool.advance(began)
	index := p.pool.pick()
	result, err := p.children[index].Pick(info)
	if err != nil {
		return result, err
	}
	s, mu, childDone := p.pool.members[index].stats, p.mu, result.Done
	s.inFlight++
	result.Done = func(done balancer.DoneInfo) {
		code, duration := status.Code(done.Err), time.Since(began)
		mu.Lock()
		s.inFlight--
		// gRPC also reports a pick that it has discarded.
		if done.BytesSent {
			s.record(code, duration)
		}
		mu.Unlock()
		if childDone != nil {
			childDone(done)
		}
	}
	return result, nil
}
