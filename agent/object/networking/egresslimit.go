package networking

// EgressLimitName is the name of the ResolvedNetworkPolicy that isolates a copy of a project. No
// NetworkPolicy can have this name.
const EgressLimitName = "skein:copy"

// EgressLimit returns a policy that lets the Pods of its namespace connect only to the peers and
// blocks of the rules, whatever other policies allow.
func EgressLimit(rules ...ResolvedRule) ResolvedNetworkPolicySpec {
	egress := append([]ResolvedRule{}, rules...) // nil would be stored as no restriction

	return ResolvedNetworkPolicySpec{Egress: &egress, Limit: true}
}
