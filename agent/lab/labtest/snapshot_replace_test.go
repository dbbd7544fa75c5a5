//go:build lab

package labtest

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// ballastMiB is the size of a file that is overwritten after the snapshots, so that their transfer lasts
// long enough for a power cut.
const ballastMiB = 96

func TestSnapshotsSurviveReplacingAllServers(t *testing.T) {
	s := startLab(t, 3, "--disk", "8G").openTwoVolumeShop()
	s.settle()
	ballast := s.overwriteBallast()

	beforeSnapshot := s.acknowledged()
	s.show("volume", "snapshot", "data", "--name", "year-end")
	inSnapshot := s.inspectSnapshot("year-end", s.readSnapshotFiles("year-end"))
	s.expectOrders("the snapshot", inSnapshot, beforeSnapshot)

	beforeRelease := s.acknowledged()
	s.apply(strings.Replace(splitShop, "env: [", `env: [{name: RELEASE, value: "2"}, `, 1), "--timeout", "5m")
	afterRelease := s.awaitOrders()
	s.overwriteBallast()

	primary, secondary := s.awaitMirrors()
	s.replaceServer(secondary)
	s.cutPowerDuringTransfer(func(_, receiver string) string { return receiver })
	s.replaceServer(primary) // its drain must wait for the interrupted transfer
	s.cutPowerDuringTransfer(func(sender, _ string) string { return sender })
	s.replaceServer(s.other(primary, secondary))
	s.settle()
	for _, v := range s.volumes {
		s.awaitSnapshotsOnBothCopies(v, "default", "year-end", "before-revision-2")
	}

	if diff := inSnapshot.diff(s.inspectSnapshot("year-end", s.readSnapshotFiles("year-end"))); diff != "" {
		t.Errorf("the orders in the snapshot have changed (-before +after):\n%s", diff)
	}

	s.noReconnect.Store(true)
	s.show("rollout", "undo", "deploy/shop", "--data", "--yes", "--timeout", mirrorTimeout.String())
	if got := s.inDatabasePod(`printf %s "$RELEASE"; md5sum /data/ballast`); got != ballast {
		t.Errorf("after the undo, the release and the checksum are %q, want %q", got, ballast)
	}
	undone := s.inspect("the database after the undo", "")
	s.expectOrders("the database after the undo", undone, beforeRelease)
	if undone.has(afterRelease) {
		t.Errorf("the undo has kept order %d, which followed the release", afterRelease.number)
	}
}

// overwriteBallast returns the new checksum.
func (s *twoVolumeShop) overwriteBallast() string {
	s.Helper()
	const script = "dd if=/dev/urandom of=/data/ballast bs=1M count=%d iflag=fullblock conv=notrunc,fsync; md5sum /data/ballast"
	return s.inDatabasePod(fmt.Sprintf(script, ballastMiB))
}

func (s *twoVolumeShop) expectOrders(what string, stored storedOrders, required []order) {
	s.Helper()
	for _, o := range required {
		if !stored.has(o) {
			s.Fatalf("%s lacks order %d, which node %s acknowledged at %s", what, o.number, o.node, o.acked.Format(time.StampMilli))
		}
	}
}

// replaceServer removes a node as the manual describes, and lets an empty one join under its name.
func (s *twoVolumeShop) replaceServer(node string) {
	s.Helper()
	s.show("node", "drain", node, "--move-volumes", "--timeout", "5m")
	s.show("node", "rm", node)
	s.awaitRemoved(node)
	s.lab.lab("start", node)
}

// cutPowerDuringTransfer restarts one of two nodes while the new mirror has a part of a snapshot.
func (s *twoVolumeShop) cutPowerDuringTransfer(choose func(sender, receiver string) string) {
	s.Helper()
	data := s.volumes[0]
	sender, receiver := data.awaitInSync()
	for start := time.Now(); data.largestUndoFile(receiver) < ballastMiB<<20/8; time.Sleep(2 * time.Millisecond) {
		if time.Since(start) > mirrorTimeout {
			s.Fatalf("%s receives no snapshot", receiver)
		}
	}

	s.killUnpredicted("a snapshot is being sent from "+sender+" to "+receiver, choose(sender, receiver))
	if size := data.largestUndoFile(receiver); size >= ballastMiB<<20 {
		s.Fatalf("the power cut came too late: %s has received %d bytes", receiver, size)
	}
	s.lab.lab("heal")
	s.settle()
}

// largestUndoFile returns a size in bytes.
func (v mirrored) largestUndoFile(node string) (size int64) {
	paths, err := filepath.Glob(filepath.Join(v.copyDir(node), undo.FilePrefix+"[0-9a-f]*"))
	v.check(err)
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil {
			size = max(size, info.Size())
		}
	}
	return size
}

// awaitSnapshotsOnBothCopies waits until a volume has the named snapshots on both copies.
func (l *lab) awaitSnapshotsOnBothCopies(v mirrored, namespace string, names ...string) {
	l.Helper()
	primary, secondary := v.awaitInSync()
	l.await(mirrorTimeout, "both copies to have the snapshots", func() string {
		var list struct {
			Items []struct {
				Name  string
				Nodes []string
			}
		}
		got := l.try("volume", "snapshot", v.claim, "-n", namespace, "--list", "-o", "json")
		if err := json.Unmarshal([]byte(got.out), &list); err != nil {
			return err.Error() + "; " + got.err
		}

		var complete []string
		for _, item := range list.Items {
			if slices.Contains(item.Nodes, primary) && slices.Contains(item.Nodes, secondary) {
				complete = append(complete, item.Name)
			}
		}
		if len(without(names, complete)) > 0 {
			return fmt.Sprint(list.Items)
		}
		return ""
	})
}
