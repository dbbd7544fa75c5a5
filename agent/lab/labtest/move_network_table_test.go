//go:build lab && hosts

package labtest

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	closed = "" // the value of a cell without an answer

	tableTimeout = 30 * time.Second // until every open cell has answered
)

// A cell is the connection from a client to a target over one protocol.
type cell struct{ client, target, protocol string }

// A table has the address that the target sees in each cell, as networkServer.describe names it.
type table map[cell]string

// A row sets the cells from each of its clients to each of its targets, over both TCP and UDP.
type row struct {
	clients, targets string // separated by spaces
	seenAs           string
}

func expand(rows []row) table { return table{}.with(rows) }

// with returns a copy in which rows have replaced their cells.
func (t table) with(rows []row) table {
	changed := maps.Clone(t)
	for _, r := range rows {
		for client := range strings.FieldsSeq(r.clients) {
			for target := range strings.FieldsSeq(r.targets) {
				changed[cell{client, target, "tcp"}] = r.seenAs
				changed[cell{client, target, "udp"}] = r.seenAs
			}
		}
	}
	return changed
}

// withOtherNodes returns a copy in which other machines reach the ports of each node as those of h1,
// except the restricted port.
func (t table) withOtherNodes(nodes ...string) table {
	grown := maps.Clone(t)
	for c, seenAs := range t {
		fromOutside := c.client == "neighbor" || c.client == "visitor"
		if !fromOutside || strings.HasSuffix(c.target, restrictedPort) {
			continue
		}
		for _, node := range nodes {
			grown[cell{c.client, strings.Replace(c.target, "h1", node, 1), c.protocol}] = seenAs
		}
	}
	return grown
}

// A mismatch is a cell that does not have its expected value.
type mismatch struct {
	cell
	got, want string
}

// formatMismatches prints one line for all clients that have the same mismatch at a target.
func formatMismatches(list []mismatch) string {
	clients := map[string][]string{}
	for _, m := range list {
		line := fmt.Sprintf("%s over %s: got %s, want %s", m.target, m.protocol, cmp.Or(m.got, "no answer"), cmp.Or(m.want, "no answer"))
		clients[line] = append(clients[line], m.client)
	}

	var text strings.Builder
	for _, line := range slices.Sorted(maps.Keys(clients)) {
		slices.Sort(clients[line])
		fmt.Fprintf(&text, "%s; from %s\n", line, strings.Join(slices.Compact(clients[line]), " "))
	}
	return text.String()
}

// wrongAnswers returns the answers that none of the tables allows.
func wrongAnswers(answers []answer, allowed ...table) []mismatch {
	var wrong []mismatch
	for _, a := range answers {
		if !slices.ContainsFunc(allowed, func(t table) bool { return t[a.cell] == a.seenAs }) {
			wrong = append(wrong, mismatch{a.cell, a.seenAs, allowed[len(allowed)-1][a.cell]})
		}
	}
	return wrong
}

// missingAnswers returns the open cells in which a process of the client has had no answer.
func missingAnswers(answers []answer, want table) []mismatch {
	answered := map[cell][]string{}
	for _, a := range answers {
		if !slices.Contains(answered[a.cell], a.pid) {
			answered[a.cell] = append(answered[a.cell], a.pid)
		}
	}

	var missing []mismatch
	for c, seenAs := range want {
		if seenAs != closed && len(answered[c]) < max(1, networkReplicas[c.client]) {
			missing = append(missing, mismatch{c, closed, seenAs})
		}
	}
	return missing
}

// expectTable probes until all open cells have answered, and returns the answers. A wrong answer is
// an error even if it does not last.
func (s *networkServer) expectTable(want table, more ...target) []answer {
	s.Helper()
	targets := append(s.targets(), more...)
	deadline := time.Now().Add(tableTimeout)

	var answers []answer
	for {
		latest, failures := s.probe(targets, 3*time.Second)
		answers = append(answers, latest...)
		missing := missingAnswers(answers, want)

		complete := len(missing) == 0 && len(failures) == 0
		if !complete && time.Now().Before(deadline) {
			continue
		}
		if wrong := wrongAnswers(answers, want); !complete || len(wrong) > 0 {
			s.Errorf("the table differs:\n%s%s", formatMismatches(append(wrong, missing...)), strings.Join(failures, "\n"))
		}
		s.Logf("%d answers from %d targets", len(latest), len(targets))
		return answers
	}
}

// expectClusterTable is like expectTable, but also checks that the addresses of Pods and Services admit
// no further client, and that the replicas of a service share their address.
func (s *networkServer) expectClusterTable(want table) {
	s.Helper()
	want = maps.Clone(want)
	targets := s.clusterTargets()
	for _, t := range targets { // the host's answers show that these targets exist
		want[cell{"h1", t.name, "tcp"}] = hostSeenAs[t.server]
		want[cell{"h1", t.name, "udp"}] = hostSeenAs[t.server]
	}

	sources := map[string]bool{}
	for _, a := range s.expectTable(want, targets...) {
		if a.client == "web" && a.target == "proxy" {
			sources[a.address] = true
		}
	}
	if len(sources) != 1 {
		s.Errorf("the proxy sees the replicas of web as %v, want one address", slices.Sorted(maps.Keys(sources)))
	}
}

// neverMoreOpen probes without a pause while run runs. One of the tables must allow each answer.
func (s *networkServer) neverMoreOpen(run func(), allowed ...table) {
	s.Helper()
	targets := s.targets()
	done := make(chan struct{})
	var wrong []mismatch

	var watching sync.WaitGroup
	watching.Go(func() {
		for {
			answers, _ := s.probe(targets, 2*time.Second) // clients come and go
			wrong = append(wrong, wrongAnswers(answers, allowed...)...)
			select {
			case <-done:
				return
			default:
			}
		}
	})

	defer func() {
		close(done)
		watching.Wait()
		if len(wrong) > 0 {
			s.Errorf("wrong answers during the step:\n%s", formatMismatches(wrong))
		}
	}()
	run()
}
