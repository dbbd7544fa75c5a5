package agenttest

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	releaseobject "github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	"github.com/skein-dev/skein/runtime/volume/overlayfs"
)

// hostExports names its node, because CI may not list the nodes.
const hostExports = `
services: {db: {volumes: ["/srv/exports:/exports"], deploy: {placement: {constraints: [node.hostname == n1]}}}}`

// useHostDirectory records release 2, in which version 1 also has a copy of the post in a host directory.
// settings is the key x-skein.
func (b *blog) useHostDirectory(settings string) {
	b.override = settings + hostExports
	b.expectExit(b.launchApply(b.owner, "1", "--allow"), 0)
	b.appendPost("/exports", "hello")
}

// appendPost lets the running database add text to the post in one of its mounts.
func (b *blog) appendPost(target, text string) {
	b.test.Helper()
	for _, i := range b.runningIn(blogName) {
		if dir := i.mountAt(target); i.service == shopDB && dir != "" {
			b.writeText(dir, "post", b.readText(dir, "post")+text)
			return
		}
	}
	b.test.Fatalf("no database mounts %s", target)
}

func (b *blog) expectExported(want string) {
	b.test.Helper()
	if got := b.readText(filepath.Join(b.disks[b.machines[0]].root, "srv/exports"), "post"); got != want {
		b.test.Errorf("the host directory has the post %q, want %q", got, want)
	}
}

// migrateIn waits until the migration runs in a phase, and adds that phase to the posts in the database's
// volume and in another of its mounts.
func (b *blog) migrateIn(phase releaseobject.TrialPhase, target string) {
	b.test.Helper()
	b.setMigrationTime(blogMigration)
	defer b.setMigrationTime(shopTick)

	for start := time.Now(); !b.trialOf(blogName).In(phase) || len(b.containers(shopMigrate)) == 0; b.pass(shopTick) {
		if time.Since(start) > time.Minute || b.violated() {
			b.test.Fatalf("no migration runs while the trial is %s: %+v", phase, b.trialOf(blogName))
		}
	}
	b.appendPost("/data", ", "+string(phase))
	b.appendPost(target, ", "+string(phase))
}

// rehearseHalfway tries a version as CI, and returns while the rehearsal's migration runs.
func (b *blog) rehearseHalfway(version, target string) *command {
	b.test.Helper()
	apply := b.launchApply(b.ci, version, "--trial")
	b.migrateIn(releaseobject.TrialStarting, target)
	return apply
}

// withIndex returns a Compose file with short trials, in which the database mounts a volume at /index.
func withIndex(claim, options string) string {
	return shortTrial + fmt.Sprintf("services: {db: {volumes: ['%s:/index']}}\nvolumes: {%[1]s: %s}", claim, options)
}

func TestRehearsalLeavesNothingInANewVolume(t *testing.T) {
	t.Parallel()
	for name, options := range map[string]string{"mirrored": "{}", "directory": "{x-skein: {mirrored: false}}"} {
		t.Run(name, func(t *testing.T) {
			inBlog(t, func(b *blog) {
				b.override = withIndex("rejected", options)
				b.expectExit(b.rehearseHalfway("2"+badVersion, "/index"), exitRolledBack)
				b.expectPost()
				b.expectStored("rejected", "")

				b.override = withIndex("index", options)
				apply := b.rehearseHalfway("3", "/index")
				b.migrateIn(releaseobject.TrialRepeating, "/index")
				b.expectExit(apply, 0)
				b.expectVersion("3")
				b.expectStored("db", migratedOnce)
				b.expectStored("index", ", repeating")
			})
		})
	}
}

func TestRefusedOverlayStopsNothing(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.useHostDirectory(shortTrial)
		b.disks[b.machines[0]].refuseOverlays(errors.New("another process holds a lock"))

		before := b.containers(shopServices...)
		b.expectExit(b.launchApply(b.ci, "2", "--trial"), exitFailed, "another process holds a lock", "nothing was changed")
		b.expectUntouched(before)
	})
}

// storeOlderPolicy replaces the policy with the one that the apply of 0.6.0 writes for followingKey.
func (b *blog) storeOlderPolicy() {
	key := state.Key{Kind: object.KindConfigMap, Namespace: blogName, Name: autoupdate.ObjectName}
	row, _ := b.stores.latest().Get(key)
	stored, err := object.Decode[corev1.ConfigMap](row)
	b.check(err)

	var policy autoupdate.Policy
	b.check(json.Unmarshal([]byte(stored.Data[autoupdate.PolicyKey]), &policy))
	policy.Trial = autoupdate.Trial{Settle: policy.Trial.Settle}
	text, err := json.Marshal(policy)
	b.check(err)
	stored.Data[autoupdate.PolicyKey] = string(text)

	// A patch would take the field from the apply.
	op, err := object.Put(stored, row.Version)
	b.check(err)
	_, err = b.leader().proc.current().Consensus().Commit(b.ctx, &logv1.Txn{Ops: []*logv1.Op{op}})
	b.check(err)
}

func TestOlderPolicyAllowsNoRehearsalUntilAnApply(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.useHostDirectory(followingKey)
		b.storeOlderPolicy()
		before := b.containers(shopServices...)

		b.registry.push("app:1", "1")
		const refusal = "cannot undo writes to the host path /srv/exports"
		b.awaitOutput(refusal, "status")
		b.pass(30 * time.Second)
		b.expectUntouched(before)

		b.pasteApply(b.manage("rollout", "history"), refusal, "1")
		b.awaitOutput("release 3 of project blog: succeeded", "rollout", "status")
		b.expectUpdated("1")
	})
}

func TestUpdateWithoutRoomWaitsForAnApply(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.useHostDirectory(followingKey)
		b.registry.push("app:1", "1")
		b.migrateIn(releaseobject.TrialStarting, "/exports")
		b.disks[b.machines[0]].damageOverlays(overlayfs.ErrNoRoom)

		const refusal = "cannot be tried until its next apply"
		status := b.awaitOutput(refusal, "status")
		if strings.Contains(status, "it failed in release") {
			t.Error("the status blames the image")
		}
		b.expectUpdated("0")
		b.expectExported("hello")

		// Any other abort is retried in the next window.
		before := b.containers(shopServices...)
		b.machines[0].clockOffset.Add(int64(25 * time.Hour))
		b.pass(30 * time.Second)
		b.expectUntouched(before)

		b.pasteApply(status, refusal, "1")
		b.awaitOutput("release 6 of project blog: succeeded", "rollout", "status")
		b.expectUpdated("1")
	})
}
