//go:build lab

package labtest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/volume/mirror"
)

const thinDataClaim = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, annotations: {skein.dev/thin: "true"}}
spec: {storageClassName: mirrored, accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
---`

// startThinWriter runs dataWriter on a thin volume of 10 GiB.
func (l *lab) startThinWriter() mirrored {
	l.Helper()
	l.awaitCluster()
	l.skein("image", "import", filepath.Join(cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images"), redis.archive))
	l.apply(thinDataClaim+dataWriter, "--timeout", "3m")

	v := l.mirrored("data")
	v.awaitInSync()
	if !v.record(threeNodes...).Thin {
		l.Fatal("the volume is not thin")
	}
	return v
}

func TestUploadWithoutFsyncSurvivesPowerCut(t *testing.T) {
	l := startLab(t, 3)
	v := l.startThinWriter()
	inPod := func(script string, except ...string) string {
		return l.skein("exec", l.readyPod("db", except...).Name, "--", "sh", "-ec", "cd /data; "+script)
	}
	const checksums = "sha256sum log photo slow state"
	inPod("echo first >log; echo old >state; sync log state .")

	// The slow upload is written in pieces that end within blocks.
	primary, _ := v.awaitInSync()
	want := inPod(`for i in $(seq 25); do head -c 1400 /dev/urandom; sleep 0.1; done >slow
		head -c 200000 /dev/urandom >part; mv part photo; echo second >>log; echo new 1<>state; ` + checksums)
	time.Sleep(3 * time.Second)
	l.lab("kill", primary)
	if got := inPod(checksums, primary); got != want {
		t.Errorf("the files after the power cut are\n%swant\n%s", got, want)
	}
	l.lab("heal")
	l.awaitCluster()

	// Write-back does not need the agent.
	primary, _ = v.awaitInSync()
	l.readyPod("db")
	late := filepath.Join(v.dataDirOnHost(primary), "late")
	l.lab("stop", primary)
	l.check(os.WriteFile(late, []byte("upload"), 0o644))
	time.Sleep(3 * time.Second)
	l.lab("kill", primary)
	contains(l, "the upload without an agent", inPod("cat late", primary), "upload")
}

// dataDirOnHost returns the directory of the volume that its Pods mount on a node.
func (v mirrored) dataDirOnHost(node string) string {
	v.Helper()
	for _, line := range v.mounts(node) {
		if strings.Contains(line, " - ext4 ") {
			return filepath.Join(strings.Fields(line)[4], "data")
		}
	}
	v.Fatalf("%s is not mounted on %s", v.claim, node)
	return ""
}

func TestDeletedDataGivesSpaceBack(t *testing.T) {
	const mib = 1 << 20
	l := startLab(t, 3)
	v := l.startThinWriter()
	primary, secondary := v.awaitInSync()

	awaitImages := func(what string, least, most int64) {
		l.await(mirrorTimeout, what, func() string {
			for _, node := range []string{primary, secondary} {
				allocated, err := mirror.Dir(v.copyDir(node)).Allocated()
				if err != nil || allocated < least || allocated > most {
					return fmt.Sprintf("the image on %s occupies %d MiB (%v)", node, allocated/mib, err)
				}
			}
			return ""
		})
	}
	inPod := func(script string) string {
		return l.skein("exec", "deploy/db", "--", "sh", "-ec", "cd /data; "+script)
	}

	awaitImages("the new volume to be small", 0, 40*mib)
	want := inPod("head -c 8M /dev/urandom >kept; sha256sum kept; head -c 200M /dev/urandom >deleted; sync -f .")
	awaitImages("the data to be allocated", 200*mib, 260*mib)

	inPod("rm deleted")
	awaitImages("the space to be freed", 8*mib, 60*mib)

	// The mirror's copy of the other file has survived the trim.
	l.lab("kill", primary)
	got := l.skein("exec", l.readyPod("db", primary).Name, "--", "sh", "-ec", "cd /data; sha256sum kept")
	if got != want {
		t.Errorf("the other file has the checksum %s, want %s", got, want)
	}
}
