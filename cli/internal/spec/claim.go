package spec

// DefaultClaimSize is the size that a claim requests if the user gives none.
const DefaultClaimSize = "10Gi"
