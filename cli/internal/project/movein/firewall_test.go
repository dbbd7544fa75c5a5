package movein

import (
	"testing"
)

func TestOnlyTheUsersRulesAreRestrictions(t *testing.T) {
	t.Parallel()
	const usual = "-N DOCKER-USER\n-A FORWARD -j DOCKER-USER\n-A DOCKER-USER -d 10.64.0.0/12 -j ACCEPT\n-A DOCKER-USER -j RETURN\n"
	for rule, want := range map[string]bool{
		"": false,
		"-A DOCKER-USER -i eth0 -p tcp -m conntrack --ctorigdstport 8400 -j DROP": true,
		"-A DOCKER-USER -j ufw-user-forward":                                      true,
	} {
		if got := hasRestriction(usual + rule); got != want {
			t.Errorf("with %q: got %v", rule, got)
		}
	}
}

func TestMissingOrFailingIPTablesIsReported(t *testing.T) {
	t.Parallel()
	missing := t.TempDir() + "/iptables"
	for _, programs := range [][]string{{missing}, {missing, "false"}} {
		if got := readFirewall(t.Context(), programs); got.Unreadable == "" {
			t.Errorf("with %q: got %+v, want a reason", programs, got)
		}
	}
}
