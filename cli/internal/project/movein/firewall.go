package movein

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
)

// iptablesPrograms are tried in order. The PATH of a cron job lacks /usr/sbin.
var iptablesPrograms = []string{"iptables", "/usr/sbin/iptables"}

// readFirewall checks whether the user's rules may limit who reaches Docker's published ports.
func readFirewall(ctx context.Context, programs []string) plan.Firewall {
	for _, program := range programs {
		path, err := exec.LookPath(program)
		if err != nil {
			continue
		}

		// Listing one chain would also fail if it does not exist.
		rules, err := exec.CommandContext(ctx, path, "--wait", "5", "--list-rules").Output()
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && len(exit.Stderr) > 0 {
			message, _, _ := strings.Cut(string(exit.Stderr), "\n")
			return plan.Firewall{Unreadable: message}
		}
		if err != nil {
			return plan.Firewall{Unreadable: fmt.Sprintf("%s: %v", program, err)}
		}
		return plan.Firewall{Restricts: hasRestriction(string(rules))}
	}
	return plan.Firewall{Unreadable: "iptables is not installed"}
}

// hasRestriction reports whether DOCKER-USER has a rule that drops packets, or passes them to another chain.
func hasRestriction(rules string) bool {
	for rule := range strings.Lines(rules) {
		if !strings.HasPrefix(rule, "-A DOCKER-USER ") {
			continue
		}

		words := strings.Fields(rule)
		i := slices.IndexFunc(words, func(word string) bool { return word == "-j" || word == "-g" })
		hasTarget := i >= 0 && i+1 < len(words)
		if hasTarget && !slices.Contains([]string{"ACCEPT", "RETURN", "LOG"}, words[i+1]) {
			return true
		}
	}
	return false
}
