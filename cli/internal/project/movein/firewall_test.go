package movein

import (
	"testing"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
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

func TestScriptCannotAcceptExposedPorts(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		unattended bool
		firewall   plan.Firewall
		exposed    []string
		refused    bool
	}{
		"script":           {unattended: true, firewall: plan.Firewall{Restricts: true}, exposed: []string{"5432"}, refused: true},
		"terminal":         {firewall: plan.Firewall{Restricts: true}, exposed: []string{"5432"}},
		"only local ports": {unattended: true, firewall: plan.Firewall{Restricts: true}},
		"no iptables":      {unattended: true, firewall: plan.Firewall{Unreadable: "not installed"}, exposed: []string{"5432"}},
	} {
		opt := Options{Unattended: tt.unattended, Confirm: func(string) error { return nil }}
		err := opt.confirm(&plan.Plan{Firewall: tt.firewall, Exposed: tt.exposed})
		if refused := err != nil && clierr.From(err).Code == clierr.ExitUnsafe; refused != tt.refused {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
