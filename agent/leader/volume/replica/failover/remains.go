package failover

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/object/storage"
)

// The quarantined data on an earlier owner may be the newest that exists, if the later owner was
// lost before it completed a replica. Only the user can decide whether to fail over to that data.

// describeRemains describes the quarantined data on earlier owners of a group, with a hint on how
// to use the data. Unless since is zero, it ignores data that is not newer than since. Both results
// are empty if there is no such data.
func describeRemains(g *model.Group, since time.Time) (text, hint string) {
	var found []string
	for _, v := range g.Volumes {
		newest := storage.QuarantinedOn(v.State.Quarantined, "") // on any node
		if newest == nil {
			continue
		}
		if !since.IsZero() && !newest.Written.After(since) {
			continue
		}

		found = append(found, prefixOf(g, v)+newest.Text())
		if hint == "" {
			hint = storage.QuarantineAdvice(v.PV, newest)
		}
	}
	return strings.Join(found, ", "), hint
}

// prefixOf returns the claim name to put before a message about v, if the group has several volumes.
func prefixOf(g *model.Group, v *model.Volume) string {
	if len(g.Volumes) == 1 {
		return ""
	}
	return v.ClaimName() + ": "
}

// A source is the data on another node that a volume fails over to. At most one field is set.
type source struct {
	replica     *storage.VolumeReplica
	quarantined *storage.QuarantinedData
}

// sourceOn returns the newest data of a volume on a node that is not its owner.
func sourceOn(v *model.Volume, node string) source {
	// A replica is from a later owner than any quarantined data.
	if replica := v.CompleteReplicaOn(node); replica != nil {
		return source{replica: replica}
	}
	return source{quarantined: storage.QuarantinedOn(v.State.Quarantined, node)}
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
		return "node " + s.replica.Node + " has a replica from " + model.FormatTime(s.replica.At)
	}
	return s.quarantined.Text()
}

// RequestRemains fails v over to the quarantined data on a node, together with those of the
// candidates that can follow it.
func (p *Promoter) RequestRemains(
	v *model.Volume,
	candidates *model.Group,
	node string,
	consent Consent,
) (summary string, err error) {
	claim := v.ClaimRef()
	backupHint := fmt.Sprintf(`save that data with "skein volume backup %s FILE -n %s --remains %s"`,
		claim.Name, claim.Namespace, node)
	if err := p.checkOwnerIsDown(v, backupHint); err != nil {
		return "", err
	}
	if !p.View.IsReady(node) {
		return "", refuse.Errorf(`run "skein node ls" to check the nodes`,
			"node %s does not exist or is not ready", node)
	}

	g := candidates.Filter(func(other *model.Volume) bool {
		return other == v || other.Used || sourceOn(other, node).exists()
	})
	var descriptions []string
	for _, member := range g.Volumes {
		if err := checkSource(member, node); err != nil {
			return "", err
		}
		descriptions = append(descriptions, prefixOf(g, member)+sourceOn(member, node).text())
	}
	if refusal := p.Targets.MoveRefusal(g, node); refusal != "" {
		return "", refuse.Errorf("", "node %s cannot run the Pods that use %s: %s", node, g.Names(), refusal)
	}

	description := strings.Join(descriptions, ", ")
	if consent == Preview {
		hint := fmt.Sprintf(`run "skein volume failover %s -n %s --remains %s --node-is-off" `+
			"to fail over to it, if node %s is permanently down",
			claim.Name, claim.Namespace, node, v.Owner())
		return "", refuse.Errorf(hint, "%s; later writes on %s will be lost", description, v.Owner())
	}

	localPods := g.LocalPods() // before the owner changes
	for _, member := range g.Volumes {
		p.promoteSource(member, node)
	}
	p.Pods.Drop(g, localPods)
	return g.Names() + " failed over: " + description, nil
}

// checkSource refuses a failover unless a node has data that the volume can use.
func checkSource(v *model.Volume, node string) error {
	if !sourceOn(v, node).exists() {
		hint := `run "skein volume describe ` + v.ClaimRef().Name + `" to see which nodes have data`
		return refuse.Errorf(hint, "there is no quarantined data for %s on node %s", v.ClaimName(), node)
	}

	if v.Ownership.Mirrored {
		hint := ""
		if data := storage.QuarantinedOn(v.State.Quarantined, node); data != nil {
			hint = storage.QuarantineAdvice(v.PV, data)
		}
		return refuse.Errorf(hint, "%s is mirrored, and cannot fail over to a directory", v.ClaimName())
	}
	return nil
}

// promoteSource makes the newest data on a node the volume.
func (p *Promoter) promoteSource(v *model.Volume, node string) {
	from := sourceOn(v, node)
	text := "failed over to quarantined data because " + v.Owner() + " is lost: " + from.text()

	p.recordFailover(v, node, "a user requested it", from.at())
	v.SetOwner(node)
	if from.quarantined != nil {
		v.Ownership.Quarantined = from.quarantined.Name
	}
	p.Txn.Event(v, corev1.EventTypeWarning, "FailedOver", text)
}
