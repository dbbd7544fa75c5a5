package core

import corev1 "k8s.io/api/core/v1"

// NodeFirewallApplies is False if a node's firewall does not treat published ports as its owner intends.
// The condition is absent otherwise.
const NodeFirewallApplies corev1.NodeConditionType = "FirewallApplies"

// Reasons for the condition NodeFirewallApplies.
const (
	ReasonRulesBypassed        = "RulesBypassed"
	ReasonRestrictionMissing   = "RestrictionMissing"
	ReasonFirewallUnmanageable = "Unmanageable"
)

// The types of Node addresses that describe a node's firewall.
const (
	// AddressPodRange holds the cluster's Pod range, which firewall rules name.
	AddressPodRange corev1.NodeAddressType = "skein.dev/PodRange"
	// AddressAPI is APILocal if the API answers only the node's host and Pods, and is absent otherwise.
	AddressAPI corev1.NodeAddressType = "skein.dev/API"
)

// APILocal is the value of AddressAPI.
const APILocal = "local"
