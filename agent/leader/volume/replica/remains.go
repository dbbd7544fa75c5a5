package replica

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// What an earlier owner has left may be the newest data that there is: the later owner was lost
// before it had made a whole copy. Only a person can tell whether it is worth going on from.

// remains tells what earlier owners of a group have left, and what can be done with it; empty if
// there is nothing that is newer than a moment.
func (p *pass) remains(g *group, than time.Time) (text, hint string) {
	var found []string
	for _, v := range g.volumes {
		last := storage.AsideOn(v.state.Asides, "")
		if last == nil || !last.Written.After(than) && !than.IsZero() {
			continue
		}
		found = append(found, g.of(v)+last.Text())
		if hint == "" {
			hint = storage.RemainsCommands(v.PersistentVolume, last)
		}
	}
	return strings.Join(found, ", "), hint
}

// of says of which volume of a group something is told, if there are several.
func (g *group) of(v *volume) string {
	if len(g.volumes) == 1 {
		return ""
	}
	return "of " + v.claimName() + " "
}

// A source is what a volume goes on from on another node.
type source struct {
	copied *storage.VolumeCopy
	aside  *storage.VolumeAside
}

// sourceOn returns the newest data of a volume on a node that is not its owner.
func (v *volume) sourceOn(node string) source {
	if c := storage.CopyOn(v.Copies, node); c != nil && !c.At.IsZero() { // it is of a later owner
		return source{copied: c}
	}
	return source{aside: storage.AsideOn(v.state.Asides, node)}
}

func (s source) text() string {
	if s.copied != nil {
		return "node " + s.copied.Node + " has a copy of " + s.copied.At.UTC().Format("2006-01-02 15:04:05") + " UTC"
	}
	return s.aside.Text()
}

// FailoverRemains has the work on the volume of a claim go on from what an earlier owner has left on
// a node, and on those that its Pods use with it. It returns a description of what was lost.
func (c *Controller) FailoverRemains(ctx context.Context, claim state.Key, node string, consent Consent) (said string, err error) {
	err = c.change(ctx, claim, func(p *pass, v *volume, g *group) error {
		if err := p.mayFailOver(v, fmt.Sprintf("\"skein volume backup %s FILE -n %s --remains %s\" saves what is there", v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace, node)); err != nil {
			return err
		}
		if n := p.nodes[node]; n == nil || !n.ready {
			return refuse("see \"skein node ls\"", "node %s is not there", node)
		}
		g = g.only(func(other *volume) bool { return other == v || other.used || other.sourceOn(node) != source{} })
		sources, texts := make([]source, len(g.volumes)), make([]string, len(g.volumes))
		for i, one := range g.volumes {
			from := one.sourceOn(node)
			if from.copied == nil && from.aside == nil {
				return refuse("\"skein volume describe "+one.Spec.ClaimRef.Name+"\" tells who has what", "an earlier owner has left nothing of %s on node %s", one.claimName(), node)
			}
			sources[i], texts[i] = from, g.of(one)+from.text()
		}
		if why := p.fits(g, node); why != "" {
			return refuse("", "node %s does not take the Pods that use %s: %s", node, g.names(), why)
		}
		what := strings.Join(texts, ", ")
		if consent == Preview {
			return refuse(fmt.Sprintf("\"skein volume failover %s -n %s --remains %s --node-is-off\" goes on from it, if node %s is off for good", v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace, node, v.owner()),
				"%s; what was written on %s since is lost then", what, v.owner())
		}
		said = g.names() + " goes on: " + what
		here := g.here()
		for i, one := range g.volumes {
			text := "it goes on from what is left, as " + one.owner() + " is lost: " + sources[i].text()
			p.own(one, node)
			if sources[i].aside != nil {
				storage.SetVolumeFrom(one.PersistentVolume, sources[i].aside.Name)
			}
			p.event(one, "Warning", "FailedOver", text)
		}
		p.dropPods(g, here)
		return nil
	})
	return said, err
}

// mayFailOver refuses to go on elsewhere while the node that has the data is there.
func (p *pass) mayFailOver(v *volume, hint string) error {
	if v.state.Missing() || v.group.missing() != nil {
		return nil
	}
	owner := p.cached(v.owner())
	if owner != nil && owner.Place.Ready {
		return refuse(hint, "node %s has the data of %s and is there", v.owner(), v.claimName())
	}
	if owner != nil && owner.Away() {
		return refuse("start its agent again, or switch the machine off", "the machine of node %s, which has the data of %s, still answers", v.owner(), v.claimName())
	}
	return nil
}

// stranded tells whether a volume's owner has been away for long: what earlier ones have left may be
// all that there is.
func (p *pass) stranded(v *volume) bool {
	at := p.nodes[v.owner()]
	return at == nil || at.lost >= longLost || v.state.Missing()
}
