package replica

import (
	"context"
	"errors"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/agent/scheduling/ledger"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// roomForTrial is the room that a trial needs to begin. It is aborted at minRoom.
const roomForTrial = 2 * minRoom

// ReadyForTrial returns why the claims could not have a snapshot and return to it now, or "".
func (c *Controller) ReadyForTrial(ctx context.Context, namespace string, claims []string) string {
	release, err := c.term.TakeTurn(ctx)
	if err != nil {
		return err.Error()
	}
	defer release()

	p, err := c.beginPass()
	if err != nil {
		return err.Error()
	}
	for _, name := range claims {
		v, err := p.volumeOfClaim(claimKey(namespace, name))
		if err == nil {
			err = p.checkReadyForTrial(v)
		}
		if transient, ok := errors.AsType[transientError](err); ok {
			err = transient.error
		}
		if err != nil {
			return store.Cause(err)
		}
	}
	return ""
}

func (p *pass) checkReadyForTrial(v *volume) error {
	if v.claim.Annotations[backup.AnnotationRestoring] != "" {
		return refuse("", "%s is being restored from a backup", v.claimName())
	}
	if v.ownership.New && !v.used {
		return nil // it has no data
	}
	if err := p.checkSupportsSnapshots(v); err != nil {
		return err
	}
	if err := p.checkRevertible(v); err != nil {
		return err
	}

	for _, member := range v.state.Mirror.Members {
		if !member.InSync || !p.isReady(member.Node) {
			return refuse("", "the mirror of %s on node %s is not in sync", v.claimName(), member.Node)
		}
		if p.ctrl.isShortOfRoom(v, member.Node, roomForTrial) {
			return refuse("", "node %s has too little disk space for a snapshot of %s", member.Node, v.claimName())
		}
	}
	return nil
}

// FillingDisk describes a primary that is about to run out of room for one of the claims, or returns "".
func (c *Controller) FillingDisk(namespace string, claims []string) string {
	for _, name := range claims {
		c.term.Cache.Lock()
		claim := c.term.Cache.Claims[claimKey(namespace, name)]
		c.term.Cache.Unlock()
		if claim == nil {
			continue
		}

		v, _ := c.findVolume(claim.Volume) // the next pass reports an error
		if v != nil && c.isShortOfRoom(v, v.owner(), minRoom) {
			return "node " + v.owner() + " is running out of disk space for " + v.claimName()
		}
	}
	return ""
}

func (c *Controller) isShortOfRoom(v *volume, node string, room int64) bool {
	if report, _ := c.reports.mirrorCopy(node, v.id()); report.Full || report.Exhausted {
		return true
	}

	c.term.Cache.Lock()
	defer c.term.Cache.Unlock()
	balance := c.term.Cache.Balance(node)
	return balance.Free != ledger.Unlimited && balance.ForData < room
}

// trialOf returns the trial that may undo the writes to one of the volumes, or nil.
func (p *pass) trialOf(volumes ...*volume) *projectop.Operation {
	for _, v := range volumes {
		if t := projectop.TrialOfClaim(p.term.Store, v.claimRef().Namespace, v.claimRef().Name); t != nil {
			return t
		}
	}
	return nil
}

// awaitsTiedPods reports whether a trial has stopped the Pods of a volume, and a directory volume or a host
// path ties them to its owner. If the volume failed over alone, no node could run them again.
func (p *pass) awaitsTiedPods(v *volume) bool {
	if v.used || p.trialOf(v) == nil {
		return false
	}
	if len(v.group.directories()) > 0 {
		return true
	}

	namespace := v.claimRef().Namespace
	for _, row := range p.term.Store.List(state.AllKinds, namespace, object.LabelIndex(release.LabelProject, namespace)) {
		obj, err := object.DecodeAny(row)
		if err != nil {
			continue // its controller reports this
		}
		if len(obj.GetOwnerReferences()) > 0 {
			continue // it may belong to an earlier version
		}

		mounts := object.MountsOf(p.term.Store, obj)
		_, mounted := mounts.Claims[v.claimRef().Name]
		if mounted && len(mounts.WritableHostPaths()) > 0 {
			return true
		}
	}
	return false
}

// checkNoTrial refuses a user's request during a trial. It may be the way out of a stuck one.
func (p *pass) checkNoTrial(volumes ...*volume) error {
	if t := p.trialOf(volumes...); t.Running() {
		return refuse(t.Hint(), "%s", t.Reason())
	}
	return nil
}
