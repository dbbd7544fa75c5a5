package compose

// replaceNodes moves the services that select a lost node to the node that a restore has put in its place.
// Like placeMounts, it runs after the templates have been hashed, so their hashes match the restored ones.
func (c *converter) replaceNodes() {
	for _, d := range c.workloads() {
		selector := d.template.Spec.NodeSelector
		old := selector[hostnameLabel]
		if next := c.claims.stored.ReplacedNodes[old]; old != "" && next != "" {
			selector[hostnameLabel] = next
			c.warn(d.at, "the service runs on node %s, which has replaced node %s in a restore; change its constraint", next, old)
		}
	}
}
