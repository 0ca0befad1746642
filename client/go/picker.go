package portolan

// Portolan's default picker, as the design notes describe it. Pure: the caller passes the time, and does the locking.

import (
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
)

const (
	// A sample's weight falls to 1/e in about this many seconds, and is at most maxSampleWeight.
	memory          = 1.5
	maxSampleWeight = 0.3
	// Each second without samples moves an estimate at least this fraction of the way to the median, on a log scale.
	minDrift = 0.05
	// The more endpoints exceed this slowness, the faster estimates drift.
	avoidedSlowness = 2
	// A failure multiplies the estimate by this, up to maxLatency seconds.
	failureFactor = 4
	maxLatency    = 60
	// After three failures, one that takes this many seconds replaces the estimate first. It has kept its call in flight, so it attracts no others.
	lateFailure = 0.5
	// A time that may be a stream's lifetime counts as at most this multiple of the estimate.
	maxOutlier = 10
	// Up to this multiple of the fast peers' latency is not slow.
	tolerance = 1.25
	// An idle endpoint keeps slowness^-avoidance of the calls drawn for it.
	avoidance = 6
	// The most endpoints that a pick draws, and the most that it compares.
	choices = 16
	// A failure adds this many points of penalty. Every four points halve an endpoint's draws.
	failurePenalty = 8
	maxPenalty     = 24
)

// stats is what one channel knows about one endpoint. Latencies are in seconds.
type stats struct {
	inFlight int
	penalty  int
	// The mean latency. Until isMeasured, a factor that failures have multiplied.
	estimate   float64
	isMeasured bool
	// The fast peers' latency, or 0.
	reference       float64
	previousSamples int
	second
}

// second counts the calls that ended in the current second.
type second struct {
	samples, answers int
	answerTime       float64
	hasFailed        bool
}

func newStats() *stats { return &stats{estimate: 1} }

func (s *stats) slowness() float64 {
	switch {
	case !s.isMeasured:
		return s.estimate
	case s.reference > 0:
		return max(s.estimate/(s.reference*tolerance), 1)
	}
	return 1
}

// recent is the latency that counts for the peers' statistics, or 0.
func (s *stats) recent() float64 {
	switch {
	case s.isMeasured && s.samples+s.previousSamples > 0:
		return s.estimate
	case !s.isMeasured && s.answers > 0:
		return s.answerTime / float64(s.answers)
	}
	return 0
}

// record adds the outcome of a call.
func (s *stats) record(code codes.Code, duration time.Duration) {
	latency := min(max(duration.Seconds(), 1e-6), maxLatency)
	if s.isMeasured {
		latency = min(latency, s.estimate*maxOutlier)
	}
	inRun := s.penalty > 2*failurePenalty
	switch code {
	case codes.Canceled:
		if s.isMeasured && latency > s.estimate {
			s.sample(latency)
		}
	case codes.Unknown, codes.DeadlineExceeded, codes.ResourceExhausted, codes.Internal, codes.Unavailable, codes.DataLoss:
		if s.isMeasured && ((inRun && latency >= lateFailure) || latency > s.estimate) {
			s.estimate = latency
		}
		s.estimate = min(s.estimate*failureFactor, maxLatency)
		s.penalty = min(s.penalty+failurePenalty, maxPenalty)
		s.samples++
		s.hasFailed = true
	default:
		if s.isMeasured && inRun {
			s.estimate = latency
		}
		s.penalty = 0
		s.answers++
		s.answerTime += latency
		s.sample(latency)
	}
}

func (s *stats) sample(latency float64) {
	s.samples++
	if s.isMeasured {
		s.estimate += min(1/(memory*float64(max(s.samples, s.previousSamples))), maxSampleWeight) * (latency - s.estimate)
	}
}

// settle ends a second. Both latencies are 0 if no peer has a recent one.
func (s *stats) settle(median, reference, drift float64) {
	if s.answers == 0 && !s.hasFailed {
		s.penalty = max(s.penalty-1, 0)
	}
	if !s.isMeasured && median > 0 {
		first := median
		if s.answers > 0 {
			first = s.recent()
		}
		s.estimate, s.isMeasured = min(first*s.estimate, maxLatency), true
	} else if s.samples == 0 && median > 0 {
		s.estimate *= math.Pow(median/s.estimate, drift)
	}
	s.reference, s.previousSamples, s.second = reference, s.samples, second{}
}

type member struct {
	*stats
	weight float64
}

func (m member) cost() float64 { return float64(m.inFlight+1) * m.slowness() / m.weight }

// pool is the ready endpoints of one locality. It has at least one.
type pool struct {
	members    []member
	cumulative []float64
	order      []int
	// When the current second began. A locality's successive pools share it.
	settled *time.Time
	random  *rand.Rand
}

func newPool(members []member, settled *time.Time, seed uint64) *pool {
	p := &pool{members: members, settled: settled, random: rand.New(rand.NewPCG(seed, 0))}
	sum := 0.0
	for index, m := range members {
		sum += m.weight
		p.cumulative, p.order = append(p.cumulative, sum), append(p.order, index)
	}
	return p
}

// advance ends the seconds that have passed. Picks do this, so that an idle channel needs no timer.
func (p *pool) advance(now time.Time) {
	passed := now.Sub(*p.settled) / time.Second
	if passed < 1 {
		return
	}
	*p.settled = p.settled.Add(passed * time.Second)
	for range min(passed, maxPenalty+1) {
		var recent []float64
		var median, reference, avoided float64
		for _, m := range p.members {
			if latency := m.recent(); latency > 0 {
				recent = append(recent, latency)
			}
			if m.slowness() > avoidedSlowness {
				avoided += 1 / float64(len(p.members))
			}
		}
		if slices.Sort(recent); len(recent) > 0 {
			median, reference = recent[len(recent)/2], recent[len(recent)/10]
		}
		for _, m := range p.members {
			m.settle(median, reference, max(avoided*avoided, minDrift))
		}
	}
}

// pick returns the index of a member.
func (p *pool) pick() int {
	first := p.draw()
	if m := p.members[first]; m.inFlight == 0 {
		slowness := m.slowness()
		if slowness <= 1 || p.random.Float64() < math.Pow(slowness, -avoidance)*min(choices/float64(len(p.members)), 1) {
			return first
		}
	}
	return p.bestAgainst(first)
}

func (p *pool) draw() int {
	for draws := 0; ; draws++ {
		index, _ := slices.BinarySearch(p.cumulative, p.random.Float64()*p.cumulative[len(p.cumulative)-1])
		if draws == choices || p.random.IntN(1<<(p.members[index].penalty/4)) == 0 {
			return index
		}
	}
}

func (p *pool) bestAgainst(first int) int {
	best := first
	for compared := range min(len(p.members), choices) {
		// One step of a Fisher-Yates shuffle.
		from := compared + p.random.IntN(len(p.members)-compared)
		p.order[compared], p.order[from] = p.order[from], p.order[compared]
		index := p.order[compared]
		m := p.members[index]
		if m.inFlight == 0 && m.slowness() <= 1 && m.weight >= p.members[first].weight {
			return index
		}
		if m.cost() < p.members[best].cost() {
			best = index
		}
	}
	return best
}
