//go:build lab

package labtest

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
)

// thinProject has a migration that appends its version to a file. Its argument is the version.
const thinProject = `
services:
  migrate:
    image: shell:1
    command: [sh, -c, 'echo schema-%[1]d >>/data/log; sync -f /data']
    volumes: [data:/data]
  web:
    image: shell:1
    restart: always
    environment: {VERSION: "web-%[1]d"}
    depends_on: {migrate: {condition: service_completed_successfully}}
    volumes: [data:/data]
volumes:
  data:
`

// An upgradedProject is thinProject in one namespace.
type upgradedProject struct {
	*lab
	namespace string
}

// deploy applies a version of the project, and returns the output.
func (p upgradedProject) deploy(version int, flags ...string) string {
	p.Helper()
	dir := p.writeProjectFiles(map[string]string{"compose.yaml": fmt.Sprintf(thinProject, version)})
	args := []string{"apply", "-f", dir, "-p", p.namespace, "--timeout", mirrorTimeout.String()}
	return p.show(append(args, flags...)...)
}

// run runs skein in the project's namespace.
func (p upgradedProject) run(args ...string) string {
	p.Helper()
	return p.show(append(args, "-n", p.namespace)...)
}

func (p upgradedProject) appendLine(line string) {
	p.Helper()
	p.skein("exec", "deploy/web", "-n", p.namespace, "--", "sh", "-ec", "echo "+line+" >>/data/log; sync -f /data")
}

// expect checks the version of the running code, followed by the lines of its file.
func (p upgradedProject) expect(want string) {
	p.Helper()
	got := p.skein("exec", "deploy/web", "-n", p.namespace, "--", "sh", "-c", "echo $VERSION $(cat /data/log)")
	if got != want+"\n" {
		p.Fatalf("%s has the version and the data %q, want %q", p.namespace, got, want)
	}
}

// expectSnapshot checks the lines of the file in a snapshot.
func (p upgradedProject) expectSnapshot(snapshot, want string) {
	p.Helper()
	text, failure := p.readFromSnapshot(p.namespace+"/data", snapshot, "log")
	if got := strings.Join(strings.Fields(text), " "); got != want {
		p.Fatalf("the snapshot %s has %q, want %q; %s", snapshot, got, want, failure)
	}
}

func (p upgradedProject) undoWithData(number int) {
	p.Helper()
	p.run("rollout", "undo", "--data", "--to-revision", fmt.Sprint(number), "--yes", "--timeout", mirrorTimeout.String())
}

func (p upgradedProject) volume() mirrored {
	p.Helper()
	var claim corev1.PersistentVolumeClaim
	p.object(&claim, "pvc", "data", "-n", p.namespace)
	return mirrored{p.lab, claim.Name, claim.Spec.VolumeName}
}

// A release creates a thin volume, snapshots, a release history and a preview. The mirror processes of
// the previous release outlive the upgrade, so the test uses that data both before and after they are replaced.
func TestUpgradeFromReleaseKeepsSnapshotsAndPreviews(t *testing.T) {
	for _, release := range releasesSince(release050) {
		t.Run(release, func(t *testing.T) { upgradeProjectFrom(t, release) })
	}
}

func upgradeProjectFrom(t *testing.T, release string) {
	// The content of the file over time.
	const (
		afterRelease1 = "schema-1 order-1"
		afterRelease2 = afterRelease1 + " schema-2 order-2"
		onMonday      = afterRelease2 + " schema-3 order-3"
		onTuesday     = onMonday + " order-4"
		atUpgrade     = onTuesday + " order-5"
		inPreview     = atUpgrade + " schema-4 trial"
	)
	current := bin
	bin = releasedBin(t, release)
	t.Cleanup(func() { bin = current })

	l := startShellLab(t)
	l.turnOnMirrorDefault()
	shop := upgradedProject{l, "shop"}
	for version := 1; version <= 3; version++ {
		shop.deploy(version)
		shop.volume().expectThin()
		shop.appendLine(fmt.Sprint("order-", version))
	}
	shop.run("volume", "snapshot", "data", "--name", "monday")
	shop.appendLine("order-4")
	shop.run("volume", "snapshot", "data", "--name", "tuesday")
	shop.appendLine("order-5")

	preview := upgradedProject{l, "pr-12"}
	previewFlags := []string{"--data-from", "shop", "--ttl", "3d"}
	preview.deploy(4, previewFlags...)
	preview.appendLine("trial")
	preview.volume().expectThin()
	containers := pids(t, threeNodes...)

	bin = current
	program := filepath.Join(current, "skeind")
	version := l.programVersion(program)
	l.step("upgrade", func() {
		rebooted := l.upgrade(release, threeNodes...)
		l.awaitCluster()

		var namespace corev1.Namespace
		l.object(&namespace, "namespace", preview.namespace)
		if got := namespace.Annotations; got[core.AnnotationCopyOf] != "shop" || got[core.AnnotationExpires] == "" {
			l.Errorf("the preview has the annotations %v, want its source and its expiry", got)
		}

		for _, out := range []string{shop.deploy(3), preview.deploy(4, previewFlags...)} {
			contains(l, "apply", out, "deployment/web unchanged")
			if strings.Contains(out, "recorded") {
				l.Errorf("an unchanged apply has recorded a release:\n%s", out)
			}
		}
		if diff := cmp.Diff(containers, pids(l.T, threeNodes...)); diff != "" && !rebooted {
			l.Errorf("processes in containers (-before +after):\n%s", diff)
		}
		shop.expect("web-3 " + atUpgrade)
	})

	expectMirrorVersions := func(want string) {
		primary, secondary := shop.volume().awaitInSync()
		l.expectMirrorVersion(primary, want)
		l.expectMirrorVersion(secondary, want)
	}
	l.step("after the upgrade", func() {
		if release == previousRelease {
			expectMirrorVersions(release)
		}
		shop.expectSnapshot("monday", onMonday)
		shop.run(revertArgs("data", "monday")...)
		shop.expect("web-3 " + onMonday)

		shop.undoWithData(2)
		shop.expect("web-2 " + afterRelease2)
		preview.expect("web-4 " + inPreview)
	})

	l.step("with this build's mirror processes", func() {
		l.show("cluster", "upgrade", "--replace-mirror-processes", "--yes", "--timeout", "3m")
		expectMirrorVersions(version)
		shop.expectSnapshot("tuesday", onTuesday)
		shop.run(revertArgs("data", "tuesday")...)
		shop.expect("web-2 " + onTuesday)

		shop.undoWithData(1)
		shop.expect("web-1 " + afterRelease1)
		preview.expect("web-4 " + inPreview)
		shop.volume().expectThin()
	})
}
