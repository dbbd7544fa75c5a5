package spec

// DefaultClaimSize is the size that a claim asks for where the person names none.
const DefaultClaimSize = "10Gi"
