package replica_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failover"
)

// wantForceOnly checks that a failover of the claim "data" needs --force, and then forces it.
func (m *mirrorNodes) wantForceOnly() {
	m.T.Helper()
	const loss = "an unknown number of writes"

	for _, consent := range []failover.Consent{failover.Preview, failover.NodeIsOff} {
		_, err := m.Leader().FailoverVolume(m.Ctx, leadertest.ClaimKey("data"), consent)
		if err == nil || !strings.Contains(err.Error(), loss) {
			m.T.Fatalf("FailoverVolume with consent %d = %v, want a refusal with %q", consent, err, loss)
		}
	}

	summary, err := m.Leader().FailoverVolume(m.Ctx, leadertest.ClaimKey("data"), failover.Force)
	if err != nil || !strings.Contains(summary, loss) {
		m.T.Fatalf("forced FailoverVolume = %q, %v; want a summary with %q", summary, err, loss)
	}

	s := m.VolumeStateOf("data").Mirror
	if !s.IsForced() || !s.Failover.Forced || !s.Failover.LostAfter.IsZero() {
		m.T.Errorf("got the record %+v and the failover %+v, want a forced one with an unknown loss", s.Record, s.Failover)
	}
	m.run(10 * time.Second)
}

func TestRestoredPrimaryWaitsForItsMirror(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")

		m.copyOn(primary, "data").Restored = true
		m.PowerOff(mirror)
		time.Sleep(time.Minute) // the primary reports only after the mirror's node is lost
		m.run(10 * time.Minute)
		m.want("data", primary, mirror)
		if m.VolumeStateOf("data").Missing() || m.Events("data")["FailoverImpossible"] == 0 {
			t.Errorf("the data counts as missing, or the events %v lack FailoverImpossible", m.Events("data"))
		}

		m.Restore(mirror)
		m.run(2 * time.Minute)
		m.want("data", mirror, primary)
		m.wantPodOn(mirror)
		if f := m.VolumeStateOf("data").Mirror.Failover; f.Forced || !strings.Contains(f.Cause, "restored") {
			t.Errorf("failover = %+v, want one without a loss that names the restored disk", f)
		}
	})
}

func TestRestoredPrimaryContinuesOnlyByForce(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		m.putMirroredClaim("wal", nil)
		m.putMirroredClaim("logs", nil)
		primary, mirror := m.deploy("data", "wal", "logs")
		newer := m.record("data").On(mirror).Image

		m.copyOn(primary, "data").Restored = true
		m.copyOn(primary, "wal").Restored = true
		m.copyOn(primary, "wal").Partial = true
		m.PowerOff(mirror)
		time.Sleep(time.Minute)
		m.run(time.Second)
		if _, err := m.Leader().FailoverVolume(m.Ctx, leadertest.ClaimKey("data"), failover.Force); err == nil {
			t.Fatal("a copy from the middle of a resync was forced")
		}

		m.copyOn(primary, "wal").Partial = false
		m.run(time.Second)
		m.wantForceOnly()
		m.want("data", primary)
		m.want("wal", primary)
		m.wantPodOn(primary)
		if m.record("data").Member(newer).Image != "" {
			t.Error("the mirror's image is still a member, so its newer data would be overwritten")
		}
		if f := m.VolumeStateOf("logs").Mirror.Failover; f != nil {
			t.Errorf("the volume that was not restored has the failover %+v", f)
		}
	})
}

func TestRestoredMirrorIsPromotedOnlyByForce(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")

		m.copyOn(mirror, "data").Restored = true
		m.act(mirror)
		m.PowerOff(primary)
		m.run(time.Minute)
		m.want("data", primary, mirror)

		m.wantForceOnly()
		m.want("data", mirror)
		m.wantPodOn(mirror)
	})
}
