//go:build long

package agenttest

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent"
	imagestore "github.com/skein-dev/skein/agent/node/images"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/image/registry"
)

// restartWithImages restarts the only node with another image store.
func (b *blog) restartWithImages(store imagestore.Store) {
	m := b.machines[0]
	b.cutPower(m)

	configure := m.configure
	m.configure = func(cfg *agent.Config, proc *process) {
		configure(cfg, proc)
		cfg.Host.Images = func(agent.Config) (imagestore.Store, error) { return store, nil }
	}
	b.Start(m)
	b.pass(20 * time.Second)
}

// versionedImages is an image store in which the suffix of a build is its version of PostgreSQL.
type versionedImages struct{ pulledImages }

func (i versionedImages) Variant(ctx context.Context, desc image.Descriptor, architecture string, from image.Fetcher) (image.Variant, error) {
	variant, err := i.pulledImages.Variant(ctx, desc, architecture, from)
	_, suffix, _ := strings.Cut(i.registry.build(desc.Digest), "#")
	variant.Config.Env = []string{"PG_VERSION=" + suffix + ".1"}
	return variant, err
}

// incompleteImages is an image store that neither has nor can pull one digest.
type incompleteImages struct {
	pulledImages
	lost string
}

func (i incompleteImages) Has(_ context.Context, digest string) bool { return digest != i.lost }

func (i incompleteImages) Fetch(_ context.Context, _ string, desc image.Descriptor, _ image.Fetcher, _ *image.Progress) error {
	if desc.Digest == i.lost {
		return &registry.Error{Status: http.StatusNotFound}
	}
	return nil
}

func (b *blog) enableUpdates() {
	b.override = followingKey
	b.deploy("1")
	b.pass(afterRelease)
}

// applyAsStatusSuggests waits for intro in the status, and pastes the apply after it for version 1.
func (b *blog) applyAsStatusSuggests(intro string) {
	b.test.Helper()
	b.pasteApply(b.awaitOutput(intro, "status"), intro, "1")
}

// applyOverManualChange is applyAsStatusSuggests for a problem that a manual change has caused. The first
// hint omits --force, so that the user sees what it would overwrite.
func (b *blog) applyOverManualChange(intro string) {
	b.test.Helper()
	status := b.awaitOutput(intro, "status")
	files := b.checkOut(b.owner, "1")[2:]
	b.expectExit(b.launchLine(b.suggested(status, intro), files...), exitFailed, "nothing was changed", "use --force")
	b.pasteApply(status, intro, "1", "--force")
}

func TestHintInstallsAnIncompatibleImage(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.restartWithImages(versionedImages{pulledImages{registry: b.registry}})
		b.enableUpdates()
		b.registry.push("app:1", "1")

		b.applyAsStatusSuggests("read its release notes first")
		b.expectUpdated("1")
	})
}

func TestHintInstallsAnUpdateDespiteALabel(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.enableUpdates()
		b.manage("patch", "deploy/web", "-p", `{"spec": {"template": {"metadata": {"labels": {"com.centurylinklabs.watchtower.enable": "false"}}}}}`)
		b.registry.push("app:1", "1")

		b.applyAsStatusSuggests("its service has the label")
		b.expectUpdated("1")
	})
}

func TestHintsRepairTheRecordsOfUpdates(t *testing.T) {
	t.Parallel()
	for problem, damage := range map[string][]string{
		"has invalid update settings": {"patch", "configmap/compose.updates", "-p", `{"data": {"policy": "{"}}`},
		"is damaged":                  {"patch", "secret/compose.updates", "-p", `{"stringData": {"formulas": "{"}}`},
	} {
		t.Run(problem, func(t *testing.T) {
			inBlog(t, func(b *blog) {
				b.enableUpdates()
				b.manage(damage...)
				b.registry.push("app:1", "1")

				b.applyOverManualChange(problem)
				b.pass(20 * time.Second)
				b.expectUpdated("1")
			})
		})
	}
}

func TestHintRecreatesTheConfigurationOfAJob(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.enableUpdates()
		b.manage("delete", "secret", b.manage("get", "jobs", "-o", "jsonpath={.items[0].spec.template.spec.volumes[0].secret.secretName}"))
		migrations := b.starts(shopMigrate)
		b.registry.push("app:1", "1")

		b.applyAsStatusSuggests("cannot run again")
		b.expectUpdated("1")
		if got := b.starts(shopMigrate) - migrations; got != 1 {
			b.test.Errorf("the migration ran %d times, want once", got)
		}
	})
}

// The annotation with the digests still has the tag, although no container uses it.
func TestHintInstallsAnImageThatTheObjectsAlreadyName(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.enableUpdates()
		b.registryDown.Store(true)
		b.registry.push("db:1", "1")
		b.manage("set", "image", "deploy/db", "db=registry.test/db:1@"+buildDigest("db:1#1"), "--no-wait")
		b.registryDown.Store(false)

		b.applyOverManualChange("already name the new images")
		b.expectText(strings.Join(b.containers(shopDB), " "), "db:1#1")
		b.expectUpdated("0")
	})
}

func TestHintReplacesALostDigest(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.registry.push("app:1", "1")
		b.restartWithImages(incompleteImages{pulledImages{registry: b.registry}, buildDigest("app:1#0")})
		b.manage("delete", "pods", "-l", "app=web")

		const intro = "back up the data, then"
		b.pasteApply(b.awaitOutput(intro, "explain", "deploy/web"), intro, "1")
		b.expectUpdated("1")
	})
}

func TestHintReplacesALostDigestOutsideAProject(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.registry.push("queue:1", "0")
		b.manage("apply", "-f", b.writeFile("queue.yaml", strings.Replace(blogQueue, "db:1", "queue:1", 1)))
		b.store("data-queue-0", "first")
		b.registry.push("queue:1", "1")
		b.restartWithImages(incompleteImages{pulledImages{registry: b.registry}, buildDigest("queue:1#0")})
		b.manage("delete", "pod/queue-0")

		b.followHint("back up the data, then", "explain", "sts/queue")
		b.manage("restart", "sts/queue")
		b.expectText(strings.Join(b.containers("queue"), " "), "queue:1#1")
		b.expectStored("data-queue-0", "first")
	})
}

func TestHintOfATrialThatAnOutageHasDelayed(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.override = shortTrial
		apply := b.tryHalfway(time.Hour)
		b.cutPower(b.machines[0])
		b.net.PowerOff(apply.host)
		apply.interrupt()
		time.Sleep(time.Hour)
		b.Start(b.machines[0])

		status := b.awaitStatus("longer than its trial allows")
		b.expectExit(b.launchLine(b.suggested(status, "longer than its trial allows")), exitRolledBack, "returned to release 1")
		b.expectOpen()
		b.expectVersion("1")
		b.expectPost()
	})
}
