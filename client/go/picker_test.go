package portolan

import (
	"math"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
)

func TestSharedVectors(t *testing.T) {
	const picks = 40_000
	text, err := os.ReadFile("../tests/picker-vectors.txt")
	if err != nil {
		t.Fatal(err)
	}
	var p *pool
	for index, line := range strings.Split(string(text), "\n") {
		words := strings.Fields(line)
		if len(words) == 0 || words[0] == "#" {
			continue
		}
		values := make([]float64, len(words)-1)
		for at := range values {
			if values[at], err = strconv.ParseFloat(words[at+1], 64); err != nil {
				t.Fatal(err)
			}
		}
		expect := func(at int, actual, within float64) {
			if !(math.Abs(actual-values[at]) <= within) {
				t.Errorf("line %d: %s: endpoint %d has %v", index+1, line, at, actual)
			}
		}
		switch words[0] {
		case "weights":
			var members []member
			for _, weight := range values {
				members = append(members, member{newStats(), weight})
			}
			p = newPool(members, &time.Time{}, 1)
		case "end":
			for range int(values[3]) {
				p.members[int(values[0])].record(codes.Code(values[1]), time.Duration(values[2])*time.Millisecond)
			}
		case "open":
			for at, count := range values {
				p.members[at].inFlight += int(count)
			}
		case "wait":
			p.advance(p.settled.Add(time.Duration(values[0]) * time.Second))
		case "slowness":
			for at, m := range p.members {
				expect(at, m.slowness(), values[at]/100)
			}
		case "shares":
			shares := make([]float64, len(values))
			for range picks {
				shares[p.pick()] += 100.0 / picks
			}
			for at, share := range shares {
				expect(at, share, 1)
			}
		default:
			t.Fatalf("line %d: unknown step: %s", index+1, line)
		}
	}
}
