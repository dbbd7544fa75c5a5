package webhook

import (
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/admissionregistration/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/predicates/rules"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/store/celpolicy"
	"github.com/skein-dev/skein/consensus/state"
)

// programLifetime is how long a compiled policy is kept after its last use.
const programLifetime = 5 * time.Minute

// A policy is a stored ValidatingAdmissionPolicy. It is replaced when its row changes.
type policy struct {
	*v1.ValidatingAdmissionPolicy
	match *criteria

	mu      sync.Mutex
	program *celpolicy.Program // nil while the policy is not in use
	expiry  *time.Timer
}

// A binding is a stored ValidatingAdmissionPolicyBinding with its policy.
type binding struct {
	*v1.ValidatingAdmissionPolicyBinding
	match  *criteria // nil if the binding does not narrow its policy
	policy *policy
}

// criteria select the requests of a policy or a binding.
type criteria struct {
	*v1.MatchResources
	selectors
}

func criteriaOf(m *v1.MatchResources) *criteria {
	if m == nil {
		return nil
	}
	return &criteria{m, selectors{selectorOf(m.NamespaceSelector), selectorOf(m.ObjectSelector)}}
}

// policyCache holds the decoded bindings and their policies.
type policyCache struct {
	mu       sync.Mutex
	rows     []*state.Row // the source of bindings
	policies map[*state.Row]*policy
	decoded  map[*state.Row]binding // without their policies
	bindings []*binding
}

// bindings returns the bindings in the order in which they are evaluated. a may be nil.
func (a *Admitter) bindings() []*binding {
	if a == nil {
		return nil
	}
	c := &a.policies
	s := a.cfg.Client.cfg.State()
	c.mu.Lock()
	defer c.mu.Unlock()
	bindingRows := s.List(admissionpolicy.KindBinding, "", "")
	if len(bindingRows) == 0 {
		c.rows = nil
		c.policies = nil
		c.decoded = nil
		c.bindings = nil
		return nil
	}
	policyRows := s.List(admissionpolicy.KindPolicy, "", "")
	rows := slices.Concat(bindingRows, policyRows)
	if slices.Equal(rows, c.rows) {
		return c.bindings
	}
	byRow := map[*state.Row]*policy{}
	byName := map[string]*policy{}
	for _, row := range policyRows {
		p, known := c.policies[row]
		if !known {
			p = policyOf(row)
		}
		byRow[row] = p
		byName[row.Key.Name] = p
	}
	var all []*binding
	decoded := make(map[*state.Row]binding, len(bindingRows))
	for _, row := range bindingRows {
		b, known := c.decoded[row]
		if !known {
			stored, err := object.Decode[v1.ValidatingAdmissionPolicyBinding](row)
			if err != nil {
				continue // listing the bindings reports the error
			}
			object.Default(stored)
			b = binding{ValidatingAdmissionPolicyBinding: stored, match: criteriaOf(stored.Spec.MatchResources)}
		}
		decoded[row] = b
		if p := byName[b.Spec.PolicyName]; p != nil {
			all = append(all, &binding{b.ValidatingAdmissionPolicyBinding, b.match, p})
		}
	}
	c.rows = rows
	c.policies = byRow
	c.decoded = decoded
	c.bindings = all
	return all
}

// policyOf returns nil for a policy that can match nothing.
func policyOf(row *state.Row) *policy {
	p, err := object.Decode[v1.ValidatingAdmissionPolicy](row)
	if err != nil || p.Spec.MatchConstraints == nil || len(p.Spec.MatchConstraints.ResourceRules) == 0 {
		return nil
	}
	object.Default(p)
	return &policy{ValidatingAdmissionPolicy: p, match: criteriaOf(p.Spec.MatchConstraints)}
}

// compiled returns the policy's program.
func (p *policy) compiled() (program *celpolicy.Program, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.program != nil {
		p.expiry.Reset(programLifetime)
		return p.program, nil
	}
	if p.program, err = celpolicy.Compile(&p.Spec); err != nil {
		return nil, err
	}
	p.expiry = time.AfterFunc(programLifetime, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.program = nil
	})
	return p.program, nil
}

// exemptFromPolicies reports whether no policy applies to a request. Policies and bindings must
// remain removable, and reviews are how other servers authenticate their clients.
func exemptFromPolicies(r *request) bool {
	switch r.GetResource().Group {
	case v1.GroupName:
		return r.GetKind().Kind == admissionpolicy.KindPolicy || r.GetKind().Kind == admissionpolicy.KindBinding
	case authenticationv1.GroupName, authorizationv1.GroupName:
		return true
	}
	return false
}

// matchPolicyRules returns the resource under which the rules of a binding and of its policy cover
// a request.
func (a *Admitter) matchPolicyRules(b *binding, r *request) (as Resource, ok bool) {
	if exemptFromPolicies(r) {
		return as, false
	}
	if as, ok = a.matchCriteria(b.policy.match, r); ok && b.match != nil {
		_, ok = a.matchCriteria(b.match, r)
	}
	return as, ok
}

// matchBinding is like matchPolicyRules, but also applies the selectors.
func (a *Admitter) matchBinding(b *binding, r *request) (as Resource, ok bool) {
	as, ok = a.matchPolicyRules(b, r)
	return as, ok && a.matchSelectors(b.policy.match.selectors, r) && (b.match == nil || a.matchSelectors(b.match.selectors, r))
}

func (a *Admitter) matchCriteria(c *criteria, r *request) (as Resource, ok bool) {
	match := func(list []v1.NamedRuleWithOperations) (Resource, bool) {
		return a.matchResource(r, *c.MatchPolicy, func(attrs admission.Attributes) bool {
			return slices.ContainsFunc(list, func(rule v1.NamedRuleWithOperations) bool {
				return (len(rule.ResourceNames) == 0 || slices.Contains(rule.ResourceNames, attrs.GetName())) &&
					(&rules.Matcher{Rule: rule.RuleWithOperations, Attr: attrs}).Matches()
			})
		})
	}
	if len(c.ExcludeResourceRules) > 0 {
		if _, excluded := match(c.ExcludeResourceRules); excluded {
			return as, false
		}
	}
	if len(c.ResourceRules) == 0 {
		return r.resource(), true
	}
	return match(c.ResourceRules)
}
