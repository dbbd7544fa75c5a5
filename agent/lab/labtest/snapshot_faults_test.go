//go:build lab

package labtest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// leaveFree fills a node's disk until snapshots have only some MiB left. remove undoes that.
func (l *lab) leaveFree(node string, mebibytes int64) (remove func()) {
	l.Helper()
	f, err := os.Create(filepath.Join(l.dataDir(node), "ballast"))
	l.check(err)
	defer f.Close()

	var disk unix.Statfs_t
	l.check(unix.Fstatfs(int(f.Fd()), &disk))
	usable := int64(disk.Bavail)*disk.Bsize - headroom.ForWrites(int64(disk.Blocks)*disk.Bsize)
	l.check(unix.Fallocate(int(f.Fd()), 0, 0, usable-mebibytes<<20))
	return func() { l.check(os.Remove(f.Name())) }
}

func TestFullDiskDropsOldestSnapshot(t *testing.T) {
	s := startSnapshotLab(t, "1G", "128Mi", "data")
	pod := s.readyPod("db")
	s.overwriteLarge(80)
	s.take("oldest")
	inNewest := s.overwriteLarge(80)
	s.take("newest")

	// 64 MiB of undo data fit only once the 80 MiB of the oldest snapshot are released.
	primary, secondary := s.awaitMirrors()
	freePrimary := s.leaveFree(primary, 24)
	freeSecondary := s.leaveFree(secondary, 24)
	latest := s.overwriteLarge(64)

	s.awaitSnapshots("data", "newest")
	s.await(mirrorTimeout, "a warning about the snapshot", func() string {
		if got := s.try("events", "--types", "Warning"); !strings.Contains(got.out, "SnapshotLost") {
			return got.out + got.err + "."
		}
		return ""
	})
	if got, failure := s.readFromSnapshot("data", "oldest", "large"); failure == "" {
		t.Errorf("cp read %d bytes from the dropped snapshot", len(got))
	}

	s.awaitCluster()
	s.writeVersion("written-on-a-full-disk")
	if now := s.readyPod("db"); now.UID != pod.UID || now.Status.ContainerStatuses[0].RestartCount != 0 {
		t.Errorf("the full disk restarted %s; the Pod is now %s with %+v", pod.Name, now.Name, now.Status.ContainerStatuses)
	}

	freePrimary()
	freeSecondary()
	for _, node := range []string{primary, secondary} {
		s.await(mirrorTimeout, node+" to have room", func() string { return condition(s.nodes()[node], corev1.NodeDiskPressure) })
	}
	s.await(mirrorTimeout, "the leader to learn of the room", func() string {
		// Without --yes, the command only asks the leader whether it can revert.
		if got := s.try("volume", "revert", "data", "newest"); !strings.Contains(got.err, "needs confirmation") {
			return got.out + got.err + "."
		}
		return ""
	})
	s.awaitMirrors()

	setAside := s.revert("newest")
	s.expectLarge(inNewest)
	s.revert(setAside)
	s.expectLarge(latest)
	s.mirrored("data").checkCopies()
}

func TestRevertAfterGrowth(t *testing.T) {
	s := startSnapshotLab(t, "2G", "32Mi", "data")
	v := s.mirrored("data")
	s.writeVersion("small")
	s.take("small")

	s.deploy("96Mi")
	v.expectSize(96)
	s.writeVersion("grown")
	grown := s.overwriteLarge(48) // more than the old size
	s.expectVersionIn("small", "small")

	// The snapshot has the small file system, which must grow again. That can add another snapshot.
	s.awaitMirrors()
	s.show(revertArgs("data", "small")...)
	s.expectVersion("small")
	s.shell("test ! -e /data/large")
	v.expectSize(96)
	s.overwriteLarge(48)
	v.checkCopies()

	setAside := s.awaitSnapshotWithVersion("data", "grown")
	s.show(revertArgs("data", setAside)...)
	s.expectVersion("grown")
	s.expectLarge(grown)
	v.expectSize(96)
	v.checkCopies()
}

func TestSnapshotsOfDeletedOrConvertedClaim(t *testing.T) {
	s := startSnapshotLab(t, "2G", "32Mi", "data")
	s.writeVersion("one")
	s.take("first")
	s.writeVersion("two")

	s.step("a conversion is refused", func() {
		s.expectRefusal("skein volume snapshot", "volume", "mirror", "data", "--off")
		s.awaitMirrors()
		s.expectVersionIn("first", "one")
	})

	var setAside string
	s.step("the snapshots return with the claim", func() {
		s.skein("delete", "deployment", "db")
		s.await(mirrorTimeout, "the claim to be unused", func() string { return s.try("volume", "rm", "data").failure() })
		s.await(mirrorTimeout, "the claim to be deleted", func() string { return s.skein("get", "pvc", "-q") })
		s.expectRefusal("", "volume", "snapshot", "data")

		s.skein("volume", "undelete", "data")
		s.awaitSnapshots("data", "first")
		s.deploy("32Mi")
		s.awaitMirrors()
		s.expectVersion("two")

		setAside = s.revert("first")
		s.expectVersion("one")
	})

	s.step("a claim without snapshots is converted", func() {
		s.skein("volume", "snapshot", "data", "--delete", "first")
		s.skein("volume", "snapshot", "data", "--delete", setAside)
		s.await(mirrorTimeout, "the conversion", func() string { return s.try("volume", "mirror", "data", "--off").failure() })
		s.expectVersion("one")
	})
}

// undoBytes returns the size of the undo files that a node has for the volume.
func (v mirrored) undoBytes(node string) (total int64) {
	paths, _ := filepath.Glob(filepath.Join(v.copyDir(node), "undo.[0-9a-f]*"))
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil {
			total += info.Size()
		}
	}
	return total
}

// isPartial reports whether a resync has changed a node's copy and has not finished.
func (v mirrored) isPartial(node string) bool {
	meta, err := mirror.ReadMeta(mirror.Dir(v.copyDir(node)))
	return err == nil && meta.Partial
}

func TestPrimaryDiesDuringResync(t *testing.T) { testPrimaryDiesDuringResync(t, "data") }

// The second volume has finished its resync, so it must go back to match the first.
func TestPrimaryDiesDuringResyncOfGroup(t *testing.T) { testPrimaryDiesDuringResync(t, "data", "log") }

func testPrimaryDiesDuringResync(t *testing.T, claims ...string) {
	s := startSnapshotLab(t, "2G", "96Mi", claims...)
	data := s.mirrored("data")
	var others []mirrored
	for _, claim := range claims[1:] {
		others = append(others, s.mirrored(claim))
	}

	old := s.overwriteLarge(60)
	s.writeVersion("old")
	primary, secondary := s.awaitMirrors()
	s.lab.lab("kill", secondary)
	s.overwriteLarge(60)
	s.writeVersion("new")

	// At this rate, the resync of the large file takes about 20 s.
	s.lab.lab("exec", primary, "--", "tc", "qdisc", "add", "dev", "eth0", "root", "tbf", "rate", "24mbit", "burst", "64k", "latency", "100ms")
	s.lab.lab("heal")
	s.await(mirrorTimeout, "the resync to overwrite a part of the mirror", func() string {
		for _, v := range others {
			if !v.record(primary).On(secondary).InSync {
				return v.claim + " is not in sync"
			}
		}
		if saved := data.undoBytes(secondary); saved < 8<<20 || !data.isPartial(secondary) {
			return fmt.Sprintf("%s has %d bytes of undo data, and the record is %+v", secondary, saved, data.record(primary))
		}
		return ""
	})
	s.killUnpredicted("its mirror is being resynced", primary)
	if !data.isPartial(secondary) {
		t.Fatal("the resync finished before the power cut")
	}

	s.step("a forced failover continues with the older data", func() {
		s.awaitNode(mirrorTimeout, primary, "Unknown NodeLost")
		s.expectRefusal("", "volume", "failover", "data", "--node-is-off")
		s.await(mirrorTimeout, "the failover to be accepted", func() string { // a new leader needs the mirror's report
			return s.try("volume", "failover", "data", "--node-is-off", "--force").failure()
		})

		s.readyPod("db", primary)
		s.expectVersion("old")
		s.expectLarge(old)
		s.writeVersion("continued")
	})

	s.step("the newer data can be read when its node returns", func() {
		s.lab.lab("heal")
		s.awaitCluster()
		for _, claim := range claims {
			s.awaitSnapshotWithVersion(claim, "new")
		}

		s.awaitMirrors()
		s.expectVersion("continued")
		data.checkCopies()
	})
}

// awaitSnapshotWithVersion waits until a claim lists a snapshot from which cp reads a version, and
// returns its name.
func (s *snapshotLab) awaitSnapshotWithVersion(claim, want string) (found string) {
	s.Helper()
	s.await(mirrorTimeout, "a snapshot of "+claim+" with the version "+want, func() string {
		names, failure := s.listSnapshots(claim)
		seen := fmt.Sprintf("the snapshots are %q; %s", names, failure)
		for _, snapshot := range names {
			got, failure := s.readFromSnapshot(claim, snapshot, "version")
			if got == want+"\n" {
				found = snapshot
				return ""
			}
			seen += fmt.Sprintf("\n%s has %q; %s", snapshot, got, failure)
		}

		time.Sleep(time.Second) // each read mounts a snapshot
		return seen
	})
	return found
}
