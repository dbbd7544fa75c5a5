package movein

import (
	"context"
	"os/exec"
	"slices"
	"strings"
)

// dockerRestrictsPorts reports whether the user's rules may limit who reaches Docker's published ports.
func dockerRestrictsPorts(ctx context.Context) bool {
	rules, _ := exec.CommandContext(ctx, "iptables", "--wait", "5", "--list-rules", "DOCKER-USER").Output() // the plan also has a general warning
	return hasRestriction(string(rules))
}

// hasRestriction reports whether a chain has a rule that drops packets, or passes them to another chain.
func hasRestriction(rules string) bool {
	for rule := range strings.Lines(rules) {
		words := strings.Fields(rule)
		i := slices.IndexFunc(words, func(word string) bool { return word == "-j" || word == "-g" })
		hasTarget := i >= 0 && i+1 < len(words)
		if hasTarget && !slices.Contains([]string{"ACCEPT", "RETURN", "LOG"}, words[i+1]) {
			return true
		}
	}
	return false
}
