//go:build lab && hosts

package labtest

import (
	"path/filepath"
	"testing"
)

func TestHostsVerifySignature(t *testing.T) {
	l := startHosts(t, 1)
	home := l.local(`
		cp -r '` + testPackages("current") + `' release
		for name in key other; do ssh-keygen -q -t ed25519 -N '' -f $name; done
		ssh-keygen -q -Y sign -n skein-release -f key release/SHA256SUMS
		pwd`)
	up := func(key string) []string {
		return []string{"cluster", "up", "h1", "--yes", "--package", filepath.Join(home, "release"), "--signed-by", filepath.Join(home, key)}
	}

	l.expectOutput(1, up("other.pub"), "is from the untrusted key", "nothing was changed")
	l.ssh("h1", "test ! -e /usr/bin/skeind; test ! -e /etc/skein")

	l.expectOutput(0, up("key.pub"), "signed by SHA256:", "The cluster is ready")
}
