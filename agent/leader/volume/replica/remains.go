package replica

import (
	"context"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// The quarantined data on an earlier owner may be the newest that exists, if the later owner was
// lost before it completed a replica. Only the user can decide whether to fail over to that data.

// describeRemains describes the quarantined data on earlier owners of a group, with a hint on how
// to use the data. Unless since is zero, it ignores data that is not newer than since. Both results
// are empty if there is no such data.
func (g *group) describeRemains(since time.Time) (text, hint string) {
	var found []string
	for _, v := range g.volumes {
		newest := storage.QuarantinedOn(v.state.Quarantined, "") // on any node
		if newest == nil {
			continue
		}
		if !since.IsZero() && !newest.Written.After(since) {
			continue
		}

		found = append(found, g.prefix(v)+newest.Text())
		if hint == "" {
			hint = storage.QuarantineAdvice(v.pv, newest)
		}
	}
	return strings.Join(found, ", "), hint
}

// prefix returns the claim name to put before a message about v, if the group has several volumes.
func (g *group) prefix(v *volume) string {
	if len(g.volumes) == 1 {
		return ""
	}
	return v.claimName() + ": "
}

// A source is the data on another node that a volume fails over to. At most one field is set.
type source struct {
	replica     *storage.VolumeReplica
	quarantined *storage.QuarantinedData
}

// sourceOn returns the newest data of a volume on a node that is not its owner.
func (v *volume) sourceOn(node string) source {
	// A replica is from a later owner than any quarantined data.
	if replica := v.completeReplicaOn(node); replica != nil {
		return source{replica: replica}
	}
	return source{quarantined: storage.QuarantinedOn(v.state.Quarantined, node)}
}

func (s source) exists() bool { return s.replica != nil || s.quarantined != nil }

// at returns the time of the data, or zero if it is unknown.
func (s source) at() time.Time {
	if s.replica != nil {
		return s.replica.At
	}
	return s.quarantined.Written
}

func (s source) text() string {
	if s.replica != nil {
		return "node " + s.replica.Node + " has a replica from " + formatTime(s.replica.At)
	}
	return s.quarantined.Text()
}

// FailoverRemains fails a claim's volume, and the volumes used with it, over to the quarantined
// data on a node that previously owned the volume. It returns a description of the data loss.
func (c *Controller) FailoverRemains(
	ctx context.Context,
	claim state.Key,
	node string,
	consent Consent,
) (summary string, err error) {
	err = c.handleRequest(ctx, claim, func(p *pass, v *volume, g *group) error {
		var err error
		summary, err = p.failoverToRemains(v, g, node, consent)
		return err
	})
	return summary, err
}

func (p *pass) failoverToRemains(
	v *volume,
	candidates *group,
	node string,
	consent Consent,
) (summary string, err error) {
	claim := v.claimRef()
	backupHint := fmt.Sprintf(`save that data with "skein volume backup %s FILE -n %s --remains %s"`,
		claim.Name, claim.Namespace, node)
	if err := p.checkOwnerIsDown(v, backupHint); err != nil {
		return "", err
	}
	if !p.isReady(node) {
		return "", refuse(`run "skein node ls" to check the nodes`,
			"node %s does not exist or is not ready", node)
	}

	g := candidates.filter(func(other *volume) bool {
		return other == v || other.used || other.sourceOn(node).exists()
	})
	var descriptions []string
	for _, member := range g.volumes {
		if err := checkSource(member, node); err != nil {
			return "", err
		}
		descriptions = append(descriptions, g.prefix(member)+member.sourceOn(node).text())
	}
	if refusal := p.moveRefusal(g, node); refusal != "" {
		return "", refuse("", "node %s cannot run the Pods that use %s: %s", node, g.names(), refusal)
	}

	description := strings.Join(descriptions, ", ")
	if consent == Preview {
		hint := fmt.Sprintf(`run "skein volume failover %s -n %s --remains %s --node-is-off" `+
			"to fail over to it, if node %s is permanently down",
			claim.Name, claim.Namespace, node, v.owner())
		return "", refuse(hint, "%s; later writes on %s will be lost", description, v.owner())
	}

	localPods := g.localPods() // before the owner changes
	for _, member := range g.volumes {
		p.promoteSource(member, node)
	}
	p.dropPods(g, localPods)
	return g.names() + " failed over: " + description, nil
}

// checkSource refuses a failover unless a node has data that the volume can use.
func checkSource(v *volume, node string) error {
	if !v.sourceOn(node).exists() {
		hint := `run "skein volume describe ` + v.claimRef().Name + `" to see which nodes have data`
		return refuse(hint, "there is no quarantined data for %s on node %s", v.claimName(), node)
	}

	if v.ownership.Mirrored {
		hint := ""
		if data := storage.QuarantinedOn(v.state.Quarantined, node); data != nil {
			hint = storage.QuarantineAdvice(v.pv, data)
		}
		return refuse(hint, "%s is mirrored, and cannot fail over to a directory", v.claimName())
	}
	return nil
}

// promoteSource makes the newest data on a node the volume.
func (p *pass) promoteSource(v *volume, node string) {
	from := v.sourceOn(node)
	text := "failed over to quarantined data because " + v.owner() + " is lost: " + from.text()

	p.recordFailover(v, node, "a user requested it", from.at())
	v.setOwner(node)
	if from.quarantined != nil {
		v.ownership.Quarantined = from.quarantined.Name
	}
	p.event(v, corev1.EventTypeWarning, "FailedOver", text)
}

// stranded reports whether a volume's owner has been down for a long time or has lost the data, so
// that quarantined data may be the only copy.
func (p *pass) stranded(v *volume) bool {
	owner := p.nodes[v.owner()]
	return owner == nil || owner.lost >= replaceReplicaAfter || v.state.Missing()
}
