package agenttest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A backupFault describes one run of damageBackup.
type backupFault struct {
	claim     int  // index of the claim, modulo the number of claims
	encrypted bool // enable encryption before the damage
	kind      damage
	position  float64
	inPack    bool // damage a pack instead of the backup's own files
	verify    bool // verify the damaged backup before the next one is taken
	newKey    bool // rotate the key before the next backup
	// killAfter is the number of objects that a backup writes to the bucket before an agent is
	// killed. If it is 0, no agent is killed.
	killAfter  int64
	killLeader bool // kill the leader instead of the volume's owner
}

func drawBackupFault(seed uint64) backupFault {
	const objectsPerBackup = 18 // seven files, a pack and its index for each of two claims
	random := rand.New(rand.NewPCG(seed, 2))
	oneIn := func(n int) bool { return random.IntN(n) == 0 }
	damages := []damage{truncated, overwritten, bitRot, dataDeleted, allDeleted}
	f := backupFault{
		claim: random.IntN(2 * statefulReplicas), encrypted: oneIn(2), kind: damages[random.IntN(len(damages))], position: random.Float64(),
		inPack: !oneIn(3), verify: oneIn(3), newKey: oneIn(4), killLeader: oneIn(2),
	}
	f.verify = f.verify || f.kind == bitRot // a listing does not read objects that look unchanged
	if oneIn(2) {
		f.killAfter = 1 + random.Int64N(objectsPerBackup)
	}
	return f
}

// damageBackup destroys a backup of one claim of a Pod, and checks the listings, status and the
// next backup. It requests backups itself, because waiting for the schedule would take minutes.
func (c *Cluster) damageBackup(f backupFault) {
	var claims []string
	for _, v := range allVolumes(c.stores.latest()) {
		if !storage.OwnershipOf(v.PersistentVolume).New {
			claims = append(claims, v.Spec.ClaimRef.Name)
		}
	}
	if len(claims) == 0 {
		return
	}
	claim := claims[f.claim%len(claims)]
	if f.encrypted {
		c.changeBackupKey()
	}
	last := c.backUp(claim, func(b *skeinv1.StoredBackup) bool { return b.GetBase() != "" && len(b.GetGroup()) > 0 })
	if last == nil {
		return
	}
	victim := last.GetId()
	c.advance(checkInterval) // so that a rewritten object is newer than the backup
	c.trace.add("FATE", "%s backup %s of %s: %+v", f.kind, victim, claim, f)
	if err := c.bucket.damage(claim, last.GetVolume(), victim, f.inPack, f.kind, f.position); err != nil {
		c.fail("damage a backup: %v", err)
	}
	problem := ""
	if f.verify {
		problem = c.verifyDamaged(claim, last.GetId(), f.kind == allDeleted && !f.inPack)
	}
	if f.newKey {
		c.changeBackupKey()
	}
	if f.killAfter > 0 {
		c.interruptBackup(claim, f)
	}

	next := c.backUp(claim, func(*skeinv1.StoredBackup) bool { return true })
	if next == nil {
		return
	}
	if next.GetBase() == victim {
		c.fail("backup %s of %s extends the damaged backup %s", next.GetId(), claim, victim)
	} else if _, err := c.restoreBackup(claim, next, c.bucket.currentKey()); err != nil {
		c.fail("the new backup %s of %s cannot be restored with the current key: %v", next.GetId(), claim, err)
	}
	c.within(5*time.Second, "status no longer reports the damaged backup", func() string {
		problems, reason := c.backupProblems()
		if problem != "" && strings.Contains(problems[claim], problem) {
			return problems[claim]
		}
		return reason
	})
	c.within(20*time.Second, "the backups of "+claim+" are listed", func() string {
		_, reason := c.checkListed(append(last.GetGroup(), claim)...)
		return reason
	})
}

// backUp requests backups of a claim until accept returns true for one. It returns nil if a check
// has failed.
func (c *Cluster) backUp(claim string, accept func(*skeinv1.StoredBackup) bool) (accepted *skeinv1.StoredBackup) {
	c.within(time.Minute, claim+" is backed up", func() string {
		return c.callLeader(func(ctx context.Context, p *apiClient) error {
			term := c.leaderTerm()
			res, err := p.RunBackup(ctx, &skeinv1.RunBackupRequest{Claim: claim})
			c.trace.add("user", "backed up %s: %v, %v", claim, res, err)
			if err != nil {
				return err
			}
			// A node that loses leadership during a backup cannot record it, and returns a notice.
			if len(res.GetNotices()) > 0 && c.leaderTerm() != term {
				return fmt.Errorf("the leader changed during the backup: %q", res.GetNotices())
			}
			if !accept(res.GetBackup()) {
				return fmt.Errorf("backup %v does not meet the trial's conditions", res.GetBackup())
			}
			accepted = res.GetBackup()
			return nil
		})
	})
	return accepted
}

// leaderTerm returns the term of the current leader, or 0 if there is none.
func (c *Cluster) leaderTerm() uint64 {
	if lead := c.leader(); lead != nil {
		if a := lead.proc.current(); a != nil {
			return a.Consensus().Term()
		}
	}
	return 0
}

func (c *Cluster) changeBackupKey() {
	key, err := age.GenerateX25519Identity()
	if err != nil {
		c.fail("%v", err)
		return
	}
	c.trace.add("FATE", "rotate the backup key")
	c.bucket.keys = append(c.bucket.keys, key)
	c.within(time.Minute, "the backup key is rotated", func() string {
		return c.callLeader(func(ctx context.Context, p *apiClient) error {
			return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: c.bucket.secret(), Force: true}))
		})
	})
}

// verifyDamaged verifies a backup that cannot be restored, and returns the problem that was found.
// Status must report the problem as long as the backup is the claim's most recent one.
func (c *Cluster) verifyDamaged(claim, id string, deleted bool) (problem string) {
	start := &skeinv1.VerifyBackupStart{Claim: claim, From: id}
	if deleted { // the ID no longer exists, but the cluster still records the backup as the newest
		start.From = ""
	}
	var res *skeinv1.VerifyBackupResponse
	if !c.within(time.Minute, "a backup of "+claim+" is verified", func() string {
		return c.callLeader(func(ctx context.Context, p *apiClient) error {
			stream, err := p.VerifyBackup(ctx)
			if err != nil {
				return err
			}
			_ = stream.Send(&skeinv1.VerifyBackupRequest{Start: start}) // CloseAndReceive returns the error
			res, err = stream.CloseAndReceive()
			c.trace.add("user", "verified %s: %v, %v", claim, res, err)
			for _, notice := range res.GetNotices() {
				if strings.HasPrefix(notice, "could not update the claim's status") { // as after a change of the leader
					return errors.New(notice)
				}
			}
			return err
		})
	}) || res.GetBackup().GetId() != id { // a scheduled backup was taken since
		return ""
	}

	problem = res.GetProblem()
	if problem == "" {
		c.fail("the damaged backup %s of %s passes verification", id, claim)
	}
	problems, reason := c.backupProblems()
	if reason == "" && problems[claim] == "" && c.volumeOfClaim(claim).state.Backup.ID == id {
		c.fail("status reports no problem with %s, but its last backup failed verification: %s", claim, problem)
	}
	return problem
}

// interruptBackup kills the leader or the owner of a claim's volume while a backup is written.
func (c *Cluster) interruptBackup(claim string, f backupFault) {
	lead := c.leader()
	if lead == nil {
		return
	}
	p := c.newClient(55, lead)
	defer p.close()
	ctx, cancel := context.WithTimeout(c.t.Context(), callTimeout)
	defer cancel()
	until := c.bucket.writes.Load() + f.killAfter
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer cancel()
		res, err := p.RunBackup(ctx, &skeinv1.RunBackupRequest{Claim: claim})
		c.trace.add("user", "backed up %s: %v, %v", claim, res, err)
	}()
	for c.bucket.writes.Load() < until && ctx.Err() == nil {
		time.Sleep(bucketLatency)
	}
	victim := lead
	if !f.killLeader {
		victim = c.machine(storage.VolumeNode(c.volumeOfClaim(claim).PersistentVolume))
	}
	c.Kill(victim)
	c.advance(checkInterval)
	cancel()
	<-done
	c.Start(victim)
	c.awaitHealthy(victim)
}
