package agenttest

import (
	"encoding/base64"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	releaseobject "github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

func TestDryRunAndDiffPrintThePlan(t *testing.T) {
	inBlog(t, func(b *blog) {
		before := b.containers(shopServices...)
		if output := b.expectExit(b.launchApply(b.ci, "1", "--dry-run"), 0); strings.Contains(output, "Data:") {
			b.test.Error("an unchanged project has a plan")
		}

		b.source.Mailer = true
		plan := []string{
			"Image:    registry.test/app:1@", "-> registry.test/app:2@",
			"Writes:   ./worker.conf (while the services that mount it are stopped)\n",
			"Runs:     migrate\n",
			"Starts:   mailer\n",
			"Restarts: web, worker\n",
			"Data:     can be undone from a snapshot of db, ",
		}
		b.expectExit(b.launchApply(b.ci, "2", "--dry-run"), 0, plan...)
		b.expectExit(b.launch(b.ci, append([]string{"diff"}, b.checkOut(b.ci, "2")...)...), exitFailed, plan...)

		b.expectText(b.manage("rollout", "status"), "release 1 of project blog: succeeded")
		b.expectUntouched(before)
	})
}

func TestViewerFollowsARelease(t *testing.T) {
	inBlog(t, func(b *blog) {
		viewer := b.addUser("viewer", "view")
		status := func() string { return b.run(viewer, "rollout", "status", "-n", blogName) }
		apply := b.releaseHalfway(blogMigration)
		b.expectText(status(), "release 2 of project blog: in progress (updating migrate)", "db: unchanged", "web: pending", "use -w")
		b.expectExit(b.launch(viewer, "down", "-n", blogName), exitDenied)

		b.expectExit(b.follow(viewer), 0, "release 2 of project blog: succeeded")
		b.expectVersion("2")
		b.expectExit(apply, 0)

		b.source.Files["conf.d/site"] = flawMark + shopWeb
		b.expectExit(b.launchApply(b.ci, "2", "--no-wait"), 0)
		b.expectExit(b.follow(viewer), exitRolledBack, "rolled back: web")
		b.expectText(status(), "release 3 of project blog: rolled back", "web: rolled back")
	})
}

func TestUndoWithoutItsImageIsRefused(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.deploy("2")
		before := b.containers(shopServices...)

		b.registryDown.Store(true) // the node lists no images
		for _, data := range []string{"--data=false", "--data"} {
			b.expectExit(b.launch(b.ci, "rollout", "undo", data, "--yes", "-n", blogName), exitFailed, "needs image registry.test/app:1", "the registry is down")
			b.expectUntouched(before)
		}

		b.registryDown.Store(false)
		b.manage("rollout", "undo", "--data", "--yes")
		b.expectVersion("1")
	})
}

func TestUndoKeepsManualSettings(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.override = `services: {report: {image: "registry.test/app:${SHOP_COLOR}", x-skein: {schedule: "0 3 * * *"}}}`
		b.deploy("2")
		b.deploy("3")
		b.manage("scale", "deploy/web", "--replicas", "2")
		b.manage("label", "deploy/web", "team=blue")
		b.manage("patch", "cronjob/report", "--patch", `{"spec": {"suspend": true}}`)

		undo := func(version string, flags ...string) {
			b.manage(append([]string{"rollout", "undo", "--yes", "--to-revision", version}, flags...)...)
			b.expectVersion(version)
			b.expectText(b.manage("get", "deploy/web", "-o", "jsonpath={.spec.replicas} {.metadata.labels.team}"), "2 blue")

			const path = "jsonpath={.spec.suspend} {.spec.jobTemplate.spec.template.spec.containers[0].image}"
			b.expectText(b.manage("get", "cronjob/report", "-o", path), "true registry.test/app:"+version)
		}
		undo("2")
		undo("3")
		undo("2", "--data")
	})
}

func TestReleaseLargerThanOneStoredObject(t *testing.T) {
	if !testtier.Size(false, false, true) {
		t.Skip("it takes several seconds, so only the long tier runs it")
	}

	const (
		files    = 4
		fileSize = releaseobject.MaxContent/files + 32<<10 // when compressed
	)

	inBlog(t, func(b *blog) {
		random := rand.NewChaCha8([32]byte{})
		var mounts []string
		for n := range files {
			data := make([]byte, fileSize)
			_, _ = random.Read(data) // it never fails
			b.source.Files[fmt.Sprint("table", n)] = base64.StdEncoding.EncodeToString(data)
			mounts = append(mounts, fmt.Sprintf(`"./table%d:/table%[1]d:ro"`, n))
		}
		b.override = "services: {web: {volumes: [" + strings.Join(mounts, ", ") + "]}}"
		b.deploy("2")

		b.override = ""
		b.deploy("3")
		b.manage("rollout", "undo", "--data", "--yes")
		b.expectVersion("2")
		b.expectPost()

		seen := b.filesOf(shopWeb)
		for n := range files {
			if name := fmt.Sprint("table", n); seen[name] != b.source.Files[name] {
				b.test.Errorf("the undo has not returned %s", name)
			}
		}

		// Releases 2 and 4 have two parts each. Those of the submission are deleted.
		var stored, used []string
		for _, row := range b.stores.latest().List(releaseobject.KindContent, blogName, "") {
			used = append(used, releaseobject.PartsOf(row.Index)...)
			if strings.HasPrefix(row.Key.Name, "part.") {
				stored = append(stored, row.Key.Name)
			}
		}
		slices.Sort(used)
		if len(stored) != 4 || !slices.Equal(stored, used) {
			b.test.Errorf("the parts %q are stored and %q are used, want the same four", stored, used)
		}
	})
}

// filesOf returns all files that the containers of a service mount.
func (b *blog) filesOf(service string) version {
	files := version{}
	for _, i := range b.runningIn(blogName) {
		for _, mount := range i.spec.Mounts {
			if i.service == service && strings.HasPrefix(mount.Source, "/volumes/") {
				maps.Copy(files, i.machine.readMount(mount))
			}
		}
	}
	return files
}
