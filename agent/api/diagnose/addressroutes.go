package diagnose

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
)

// programProblems reports the voters that lack the program that a pool needs.
func (dg *Diagnoser) programProblems(pool *object.AddressPool) []Problem {
	if pool.Spec.Provider == nil {
		return nil
	}
	var nodes []*corev1.Node
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		if n, ok := dg.SharedNode(row.Key.Name); ok && dg.NodeIsVoter(n.Name) {
			nodes = append(nodes, n)
		}
	}
	voters := pool.WithoutProgram(nodes)
	if len(voters) == 0 {
		return nil
	}
	return []Problem{objectProblem(object.KeyOf(pool), "program", "addresspool "+pool.Name+": "+networking.MissingProgramText(voters))}
}

// checkRoute checks that a provider routes the router's address to its holder.
func (s *routerSet) checkRoute(t *siteTarget) {
	if s.routedBy == nil || s.holder == "" {
		return
	}
	pool := s.routedBy
	problem := s.routedBy.RouteProblem(s.use)
	route := pool.Route(s.pool)
	result := checkProblem
	switch {
	case problem == "":
		result = checkOK
	case route.Node == s.holder:
		result = checkWarning
	case route.Error == "" && !pool.Status.Paused:
		result = checkPending
	}
	check := t.add("address", result, "%s", cmp.Or(problem, "the provider routes "+s.pool.String()+" to "+s.holder))
	if problem != "" {
		check.Hint = `run "skein explain addresspool/` + pool.Name + `"`
	}
}
