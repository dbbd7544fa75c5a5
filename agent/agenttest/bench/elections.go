package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// agentLogs returns the logs of all agents in the lab. Unlike the API, they can be read while the
// cluster is overloaded or has no leader.
func agentLogs() (string, error) {
	paths, _ := filepath.Glob(filepath.Join("/run/skein/lab", labName, "n*", "agent.log")) // the pattern is valid
	var all strings.Builder
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return "", err
		}
		all.Write(text)
	}
	return all.String(), nil
}

var leadingLine = regexp.MustCompile(`msg=leading .*\bterm=(\d+)`)

// elections counts what has happened since the cluster's first leader was elected.
type elections struct {
	held      int // Raft terms up to the last one that had a leader
	stepDowns int // includes a leader that has no successor yet
}

func countElections() (elections, error) {
	logs, err := agentLogs()
	if err != nil {
		return elections{}, err
	}
	matches := leadingLine.FindAllStringSubmatch(logs, -1)
	if len(matches) == 0 {
		return elections{}, fmt.Errorf("no agent's log matches %q", leadingLine)
	}

	var first, last int
	for i, match := range matches {
		term, err := strconv.Atoi(match[1])
		if err != nil {
			return elections{}, err
		}
		if i == 0 || term < first {
			first = term
		}
		last = max(last, term)
	}
	return elections{held: last - first, stepDowns: strings.Count(logs, `msg="no longer leading"`)}, nil
}

// reportElections reports the elections that were held since before was counted.
func (b *bench) reportElections(during string, before elections) error {
	after, err := countElections()
	if err != nil {
		return err
	}
	b.report(figure{
		name: "elections while " + during, goal: "0", values: []float64{float64(after.held - before.held)},
		baseline: fmt.Sprintf("a leader stepped down %d times", after.stepDowns-before.stepDowns),
	})
	return nil
}
