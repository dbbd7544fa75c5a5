package replica_test

import (
	"testing"
	"time"
)

func TestOnlyCompletedRevertReplacesData(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, mirror string) {
		replaced := func() time.Time { return m.VolumeStateOf("wal").DataReplaced }
		damaged := m.snapshot("damaged")
		m.revertErrors[m.VolumeOf("wal").Name+"/"+damaged] = "the snapshot's data is damaged"
		m.startRevert("damaged")
		if !replaced().IsZero() {
			t.Errorf("a failed revert has replaced the data at %v", replaced())
		}

		m.snapshot("a")
		m.startRevert("a")
		first := replaced()
		m.startRevert("a")
		second := replaced()
		if first.IsZero() || !second.After(first) {
			t.Errorf("two reverts have replaced the data at %v and %v, want two times", first, second)
		}

		m.PowerOff(primary)
		m.run(time.Minute)
		m.wantPodOn(mirror)
		if !replaced().Equal(second) {
			t.Errorf("a failover has changed the time from %v to %v", second, replaced())
		}
	})
}
