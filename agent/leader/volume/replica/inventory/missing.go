package inventory

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A node's name does not prove that the node has a volume's data: the node may have been
// reinstalled, or its disk replaced. The leader therefore compares the store with what each node
// reports.

// CheckMissing records data that is missing from two consecutive reports of a node. One report is
// not enough: the node may have listed its disk just before the data arrived.
func (c *Checker) CheckMissing(v *model.Volume) error {
	if v.Ownership.Mirrored {
		return nil
	}

	disks, unlock := c.View.Reports.LockDisks()
	defer unlock()

	c.checkReplicaData(disks, v)
	c.checkOwnerData(disks, v)
	return nil
}

// checkReplicaData marks the replicas that their nodes have lost.
func (c *Checker) checkReplicaData(disks reports.Disks, v *model.Volume) {
	for i := range v.Replicas {
		node := v.Replicas[i].Node
		absent, expected := disks.AbsenceOf(v, node)
		if !expected || !absent.Twice {
			continue
		}

		problem := "node " + node + " has lost its replica"
		v.Replicas[i] = storage.VolumeReplica{
			Node:    node,
			Lost:    true,
			Problem: problem,
			Since:   c.View.Now.UTC().Truncate(time.Second),
		}
		c.Txn.Event(v, corev1.EventTypeWarning, "CopyLost", problem+"; a new replica will be created")
	}
}

// checkOwnerData records whether the owner has lost the data.
func (c *Checker) checkOwnerData(disks reports.Disks, v *model.Volume) {
	owner := v.Owner()
	absent, expected := disks.AbsenceOf(v, owner)

	switch {
	case expected && absent.Twice && !v.State.Missing():
		v.State.MissingSince = c.View.Now.UTC().Truncate(time.Second)
		c.Txn.Event(v, corev1.EventTypeWarning, "DataMissing",
			"node "+owner+" no longer has the data: the node was reinstalled, or its disk was replaced")
	case !absent.Once && disks.Places[owner].Holds(v.ID()):
		v.State.MissingSince = time.Time{}
	}
}
