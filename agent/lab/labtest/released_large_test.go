//go:build lab

package labtest

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// writeLargeProject writes a project whose read-only files exceed one stored object even if
// compressed, and nearly fill the one transaction that 0.5.0 allows.
// It returns the directory and the checksum of those files.
func writeLargeProject(l *lab, seed byte) (dir, sum string) {
	random := rand.NewChaCha8([32]byte{seed})
	hash := sha256.New()
	files := map[string]string{}

	var mounts []string
	for n := range 4 {
		data := make([]byte, 740<<10)
		_, _ = random.Read(data) // it never fails
		hash.Write(data)
		files[fmt.Sprint("table", n)] = string(data)
		mounts = append(mounts, fmt.Sprintf(`"./table%d:/table%[1]d:ro"`, n))
	}

	files["compose.yaml"] = `services: {web: {image: "app:1", volumes: [` + strings.Join(mounts, ", ") + "]}}"
	return l.writeProjectFiles(files), fmt.Sprintf("%x", hash.Sum(nil))
}

// 0.5.0 deploys such a project, but cannot store it for an undo.
func TestUpgradeFromReleaseKeepsLargeProject(t *testing.T) {
	current := bin
	bin = releasedBin(t, release050)
	t.Cleanup(func() { bin = current })

	l := startLab(t, 1)
	importOrdinaryImage(l)
	first, firstSum := writeLargeProject(l, 1)
	second, secondSum := writeLargeProject(l, 2)
	checksum := func() string {
		return l.skein("exec", "deploy/web", "-n", "atlas", "--", "sh", "-c", "cat /table* | sha256sum")
	}
	contains(l, "apply", l.show("apply", "-f", first, "-p", "atlas"), "an undo cannot return to release 1")

	bin = current
	l.upgrade(release050, "n1")

	contains(l, "apply", l.show("apply", "-f", second, "-p", "atlas"), "release 2 of project atlas recorded")
	contains(l, "the checksum after the apply", checksum(), secondSum)

	l.show("rollout", "undo", "-p", "atlas", "--yes")
	contains(l, "the checksum after the undo", checksum(), firstSum)
}
