package replica

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// The quarantined data on an earlier owner may be the newest that exists, if the later owner was
// lost before it completed a replica. Only the user can decide whether to fail over to that data.

// remains describes the quarantined data on earlier owners of a group, with a hint on how to use
// the data. Both results are empty if no such data is newer than since.
func (p *pass) remains(g *group, since time.Time) (text, hint string) {
	var found []string
	for _, v := range g.volumes {
		last := storage.QuarantinedOn(v.state.Quarantined, "")
		if last == nil || !last.Written.After(since) && !since.IsZero() {
			continue
		}
		found = append(found, g.prefix(v)+last.Text())
		if hint == "" {
			hint = storage.QuarantineAdvice(v.PersistentVolume, last)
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

// A source is the data on another node that a volume fails over to.
type source struct {
	replica     *storage.VolumeReplica
	quarantined *storage.QuarantinedData
}

// sourceOn returns the newest data of a volume on a node that is not its owner.
func (v *volume) sourceOn(node string) source {
	if c := storage.ReplicaOn(v.Copies, node); c != nil && !c.At.IsZero() { // a replica is from a later owner than any quarantined data
		return source{replica: c}
	}
	return source{quarantined: storage.QuarantinedOn(v.state.Quarantined, node)}
}

// at returns the time of the data, or zero if it is unknown.
func (s source) at() time.Time {
	if s.replica != nil {
		return s.replica.At
	}
	return s.quarantined.Written
}

func (s source) text() string {
	if s.replica != nil {
		return "node " + s.replica.Node + " has a replica from " + s.replica.At.UTC().Format("2006-01-02 15:04:05") + " UTC"
	}
	return s.quarantined.Text()
}

// FailoverRemains fails a claim's volume, and the volumes used with it, over to the quarantined
// data on a node that previously owned the volume. It returns a description of the data loss.
func (c *Controller) FailoverRemains(ctx context.Context, claim state.Key, node string, consent Consent) (summary string, err error) {
	err = c.change(ctx, claim, func(p *pass, v *volume, g *group) error {
		if err := p.checkFailover(v, fmt.Sprintf(`save that data with "skein volume backup %s FILE -n %s --remains %s"`, v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace, node)); err != nil {
			return err
		}
		if n := p.nodes[node]; n == nil || !n.ready {
			return refuse(`run "skein node ls" to check the nodes`, "node %s does not exist or is not ready", node)
		}
		g = g.filter(func(other *volume) bool { return other == v || other.used || other.sourceOn(node) != source{} })
		sources := make([]source, len(g.volumes))
		texts := make([]string, len(g.volumes))
		for i, member := range g.volumes {
			from := member.sourceOn(node)
			if from.replica == nil && from.quarantined == nil {
				return refuse(`run "skein volume describe `+member.Spec.ClaimRef.Name+`" to see which nodes have data`, "there is no quarantined data for %s on node %s", member.claimName(), node)
			}
			if member.own.Mirrored {
				advice := ""
				if a := storage.QuarantinedOn(member.state.Quarantined, node); a != nil {
					advice = storage.QuarantineAdvice(member.PersistentVolume, a)
				}
				return refuse(advice, "%s is mirrored, and cannot fail over to a directory", member.claimName())
			}
			sources[i] = from
			texts[i] = g.prefix(member) + from.text()
		}
		if why := p.fits(g, node); why != "" {
			return refuse("", "node %s cannot run the Pods that use %s: %s", node, g.names(), why)
		}
		description := strings.Join(texts, ", ")
		if consent == Preview {
			return refuse(fmt.Sprintf("run \"skein volume failover %s -n %s --remains %s --node-is-off\" to fail over to it, if "+
				"node %s is permanently down", v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace, node, v.owner()),
				"%s; later writes on %s will be lost", description, v.owner())
		}
		summary = g.names() + " failed over: " + description
		localPods := g.localPods()
		for i, member := range g.volumes {
			text := "failed over to quarantined data because " + member.owner() + " is lost: " + sources[i].text()
			p.recordFailover(member, node, "a user requested it", sources[i].at())
			p.setOwner(member, node)
			if sources[i].quarantined != nil {
				member.own.Quarantined = sources[i].quarantined.Name
			}
			p.event(member, "Warning", "FailedOver", text)
		}
		p.dropPods(g, localPods)
		return nil
	})
	return summary, err
}

// checkFailover refuses a failover while the node that has the data is still up.
func (p *pass) checkFailover(v *volume, hint string) error {
	if v.state.Missing() || v.group.missing() != nil {
		return nil
	}
	owner := p.cached(v.owner())
	if owner != nil && owner.Place.Ready {
		return refuse(hint, "node %s has the data of %s and is still running", v.owner(), v.claimName())
	}
	if owner != nil && owner.Away() {
		return refuse("restart the node's agent, or power off the host", "node %s stores %s, and its host still responds", v.owner(), v.claimName())
	}
	return nil
}

// stranded reports whether a volume's owner has been down for a long time or has lost the data, so
// that quarantined data may be the only copy.
func (p *pass) stranded(v *volume) bool {
	owner := p.nodes[v.owner()]
	return owner == nil || owner.lost >= replaceReplicaAfter || v.state.Missing()
}
