// Package bootstrap turns a host into a node by creating or joining a cluster. It determines which
// cluster generation a data directory belongs to before the agent opens it, and re-forms a cluster
// that has permanently lost quorum. It also tracks the stored format, raises it once every node
// supports a newer one, and stops the Pods on a removed node.
package bootstrap

// UsageError reports a configuration that cannot work until the user changes it.
type UsageError struct{ Text, Hint string }

func (e *UsageError) Error() string { return e.Text }
