//go:build lab && hosts

package labtest

import (
	"strings"
	"testing"

	storagev1 "k8s.io/api/storage/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

const mirrorAdvice = `run "skein volume mirror --default"`

// expectMirroredByDefault checks whether the cluster has an automatic default class.
func (l *hostLab) expectMirroredByDefault(want bool) {
	l.Helper()
	var list storagev1.StorageClassList
	l.object(&list, "storageclasses")

	got := false
	for _, class := range list.Items {
		got = got || storage.IsDefault(&class) && storage.IsAutomatic(&class)
	}
	if got != want {
		l.Errorf("volumes are mirrored by default: got %t, want %t; the classes are %+v", got, want, list.Items)
	}
}

// hangUpAfterFirstStart ends the SSH sessions of a host as soon as its agent is ready for the first time.
const hangUpAfterFirstStart = `
	mkdir /etc/systemd/system/skein.service.d
	cat >/usr/local/bin/hang-up <<-'END'
		[ ! -e /hung-up ] || exit 0
		touch /hung-up
		kill $(ps -o pid= --ppid "$(systemctl show --value --property MainPID ssh)")
		exit 0
	END
	printf '[Service]\nExecStartPost=sh /usr/local/bin/hang-up\n' >/etc/systemd/system/skein.service.d/hang-up.conf`

func TestHostsMirrorByDefault(t *testing.T) {
	l := startHosts(t, 3, "--private")
	l.checkIsolation("h1")
	up := func(flag string) []string { return upArgs("h1", "h2", "h3", flag) }

	l.step("the plan explains the decision", func() {
		l.expectOutput(0, up("--dry-run"), "Volumes: mirrored by default", "Writes are slower", "--no-mirror")
		l.expectOutput(0, append(up("--dry-run"), "--no-mirror"), "Volumes: not mirrored by default")

		l.ssh("h3", "mv /dev/fuse /dev/fuse.hidden") // the host has its own /dev
		l.expectOutput(0, up("--dry-run"), "Volumes: not mirrored by default", "h3: mirrored volumes need the kernel module fuse")
		l.ssh("h3", "mv /dev/fuse.hidden /dev/fuse")
	})

	l.step("a run is interrupted as soon as the cluster exists", func() {
		l.ssh("h1", hangUpAfterFirstStart)
		l.expectOutput(1, up("--yes"), "h1: the SSH connection was lost")
		l.ssh("h1", "systemctl start skein; grep -qx pending /etc/skein/mirror-default")

		l.expectOutput(0, up("--yes"), "existing cluster of h1", "Volumes: mirrored by default")
		l.expectNodes("h1", "h2", "h3")
		l.expectMirroredByDefault(true)
		l.ssh("h1", "test ! -e /etc/skein/mirror-default")
	})

	l.step("the default stays off", func() {
		l.skein("volume", "mirror", "--default", "--off")
		l.expectOutput(0, up("--yes"), mirrorAdvice)
		l.expectMirroredByDefault(false)

		l.skein("delete", "storageclass", "mirrored-default")
		if printed := l.clusterUp("h1", "h2", "h3", "--no-mirror"); strings.Contains(printed, mirrorAdvice) {
			l.Error("skein cluster up suggests the default despite --no-mirror")
		}
		l.clusterUp("h1", "h2", "h3")
		l.expectMirroredByDefault(false)
	})
}
