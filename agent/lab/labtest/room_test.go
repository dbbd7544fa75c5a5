//go:build lab

package labtest

import (
	"fmt"
	"math"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	corev1 "k8s.io/api/core/v1"
)

// startRoomLab starts nodes with small disks, for roomProjects.
func startRoomLab(t *testing.T, nodes int) *lab {
	t.Helper()
	l := startLab(t, nodes, "--disk", "2G")
	if nodes > 1 {
		l.awaitCluster()
	}
	l.skein("volume", "mirror", "--default")

	busybox, err := exec.LookPath("busybox")
	l.check(err)
	files := map[string]string{}
	for _, applet := range []string{"sh", "dd", "df", "awk", "md5sum", "rm", "sleep", "sync"} {
		files["bin/"+applet] = busybox
	}
	l.skein("image", "import", saveGuideImage(t, "tools:1", empty.Image, guideLayer(t, files), v1.Config{Env: []string{"PATH=/bin"}}))
	return l
}

// A roomProject has one service with a thin volume. Like a database, it needs space to start.
type roomProject struct {
	*lab

	project string
}

const roomCompose = `
services:
  db:
    image: tools:1
    pull_policy: never
    restart: always
    stop_grace_period: 1s
    working_dir: /data
    command: [sh, -ec, 'echo %d > pid-$$RANDOM; sync -f .; exec sleep 9999']
    volumes: ['data:/data']
volumes: {data: {}}
`

func (p roomProject) release(number int) {
	p.Helper()
	dir := p.writeProjectFiles(map[string]string{"compose.yaml": fmt.Sprintf(roomCompose, number)})
	p.skein("apply", "-f", filepath.Join(dir, "compose.yaml"), "-p", p.project, "--timeout", mirrorTimeout.String())
}

func (p roomProject) volume() mirrored {
	p.Helper()
	var claim corev1.PersistentVolumeClaim
	p.object(&claim, "pvc", "data", "-n", p.project)
	return mirrored{p.lab, "data", claim.Spec.VolumeName}
}

// roomFunctions are "put FILE MEBIBYTES", and "avail", which prints the free MiB.
const roomFunctions = `put() { dd if=/dev/urandom of=$1 bs=1M count=$2 iflag=fullblock conv=notrunc,fsync status=none; }
avail() { df -Pm . | awk 'NR == 2 { print $4 }'; }
`

func (p roomProject) tryShell(script string) result {
	p.Helper()
	done := make(chan result, 1)
	go func() { done <- p.try("exec", "-n", p.project, "deploy/db", "--", "sh", "-ec", roomFunctions+script) }()

	select {
	case got := <-done:
		return got
	case <-time.After(mirrorTimeout):
		p.Fatalf("this script seems to wait for room: %s", script)
		return result{}
	}
}

func (p roomProject) shell(script string) string {
	p.Helper()
	got := p.tryShell(script)
	if got.code != 0 {
		p.Fatalf("%s: %s", script, got.failure())
	}
	return strings.TrimSpace(got.out)
}

func (p roomProject) awaitAvailable(least, most int) {
	p.Helper()
	p.await(mirrorTimeout, fmt.Sprintf("df in %s to show %d to %d MiB", p.project, least, most), func() string {
		got := p.tryShell("avail")
		if n, err := strconv.Atoi(strings.TrimSpace(got.out)); err != nil || n < least || n > most {
			return got.out + got.err + "."
		}
		return ""
	})
}

func (p roomProject) expectNoSpace(got result) {
	p.Helper()
	if !strings.Contains(got.err, "No space left on device") {
		p.Fatalf("the log has not ended with ENOSPC: %s", got.failure())
	}
}

// undoAndDiscard undoes the last release, checks the file "table", and runs the printed command that
// deletes the data that was set aside.
func (p roomProject) undoAndDiscard(tableSum string) {
	p.Helper()
	got := p.try("rollout", "undo", "-p", p.project, "--data", "--yes", "--timeout", mirrorTimeout.String())
	command := regexp.MustCompile(`"skein (volume snapshot [^"]*--delete [^"]*)"`).FindStringSubmatch(got.out + got.err)
	if got.code != 0 || command == nil {
		p.Fatalf("the undo has ended with code %d; want 0, and a command that deletes the newer data:\n%s%s", got.code, got.out, got.err)
	}

	if sum := p.shell("test ! -e log; md5sum table"); sum != tableSum {
		p.Errorf("the table has the checksum %s after the undo, want %s", sum, tableSum)
	}
	p.skein(strings.Fields(command[1])...)
}

func TestRoomAfterRunawayRelease(t *testing.T) {
	l := startRoomLab(t, 3)
	shop := roomProject{l, "shop"}
	blog := roomProject{l, "blog"}
	shop.release(1)
	shop.skein("annotate", "pvc", "data", "-n", "shop", "skein.dev/copies=2") // the log then fills all disks
	blog.release(1)
	l.await(mirrorTimeout, "three copies", func() string {
		if record := shop.volume().record(threeNodes...); len(record.InSync()) != 3 {
			return fmt.Sprintf("%+v", record)
		}
		return ""
	})

	sum := shop.shell("put table 20; md5sum table")
	for _, node := range threeNodes {
		l.leaveFree(node, 200)
	}
	shop.release(2)
	shop.shell("put table 20")
	shop.awaitAvailable(100, 190)
	shop.expectNoSpace(shop.tryShell("put log 400"))
	blog.awaitAvailable(0, 5)
	l.awaitStatusText("shop/data has no room", "No space left on device")

	shop.undoAndDiscard(sum)
	for _, p := range []roomProject{shop, blog} {
		p.awaitAvailable(50, 200)
		p.shell("put more 30")
	}
}

func TestRoomWithoutAgent(t *testing.T) {
	l := startRoomLab(t, 1)
	shop := roomProject{l, "shop"}
	shop.release(1)
	sum := shop.shell("put table 20; md5sum table")
	shop.release(2)
	shop.shell("put table 20")

	t.Log("a new mirror process gets the policy")
	v := shop.volume()
	epoch := v.record("n1").Epoch
	l.check(syscall.Kill(l.mirrorPID("n1"), syscall.SIGKILL))
	l.await(mirrorTimeout, "a new epoch", func() string {
		if v.record("n1").Epoch == epoch {
			return "the old one"
		}
		return shop.tryShell("put probe 1").failure()
	})

	t.Log("the disk fills while the agent is stopped")
	agent := l.agentPID("n1")
	dir := fmt.Sprintf("/proc/%d/root%s", agent, v.dataDirOnHost("n1"))
	l.check(syscall.Kill(agent, syscall.SIGSTOP))
	resume := func() { l.check(syscall.Kill(agent, syscall.SIGCONT)) }
	defer resume()

	l.leaveFree("n1", 120)
	l.await(mirrorTimeout, "the free space to follow the disk", func() string {
		var st syscall.Statfs_t
		if err := syscall.Statfs(dir, &st); err != nil || int64(st.Bavail)*st.Bsize > 130<<20 {
			return fmt.Sprintf("%d blocks are available (%v)", st.Bavail, err)
		}
		return ""
	})
	shop.expectNoSpace(l.do(exec.Command("sh", "-c", roomFunctions+"put "+dir+"/log 400")))
	resume()

	l.awaitNode(recoveryTimeout, "n1", "True AgentReady")
	shop.undoAndDiscard(sum)
	shop.awaitAvailable(30, 150)

	t.Log("the user switches the volume")
	l.skein("annotate", "pvc", "data", "-n", "shop", "skein.dev/when-full=wait")
	shop.awaitAvailable(2048, math.MaxInt)
	l.skein("annotate", "pvc", "data", "-n", "shop", "skein.dev/when-full=fail", "--overwrite")
	shop.awaitAvailable(30, 150)
}

// recorder deletes its oldest files until 80 MiB are free, and records a new one. After 30 of those, it
// prints the least number of files that it has had.
const recorder = `oldest=0 next=30 least=30
while [ $next -lt 60 ]; do
	while [ $(avail) -lt 80 ]; do rm $oldest; oldest=$((oldest + 1)); done
	if [ $((next - oldest)) -lt $least ]; then least=$((next - oldest)); fi
	put $next 5
	next=$((next + 1))
	sleep 0.5
done
echo $least`

func TestRoomForProgramThatDeletes(t *testing.T) {
	l := startRoomLab(t, 1)
	p := roomProject{l, "camera"}
	p.release(1)

	for _, day := range []string{"an ordinary day", "the day of a release"} {
		p.shell("rm -f ./*; i=0; while [ $i -lt 30 ]; do put $i 5; i=$((i + 1)); done")
		if day == "the day of a release" {
			p.release(2)
		}

		free := l.leaveFree("n1", 25)
		p.awaitAvailable(0, 300)
		before, err := strconv.Atoi(p.shell("avail"))
		l.check(err)
		least, err := strconv.Atoi(p.shell(recorder))
		l.check(err)

		// The snapshot gives way after four files, and the agent needs a few seconds to notice.
		const tolerance = 10
		fitting := min(30, 30-(80-before)/5)
		t.Logf("on %s with %d MiB free, the recorder kept at least %d files", day, before, least)
		if least < fitting-tolerance {
			t.Errorf("want about %d files", fitting)
		}

		// The space that df shows exists.
		p.shell("rm ./*; put large $(($(avail) - 20))")
		free()
	}
}

// The release's snapshot keeps the blocks of a file that was deleted just before it, although df shows
// them as free.
func TestRoomOfFileDeletedBeforeRelease(t *testing.T) {
	l := startRoomLab(t, 1)
	p := roomProject{l, "camera"}
	p.release(1)
	p.shell("put old 400; rm old; sync -f .")
	p.release(2)

	// The first trim on the full disk can lower the figure; see runtime/volume/mirror/DESIGN.md.
	l.leaveFree("n1", 25)
	p.awaitAvailable(0, 450)
	p.shell("put probe 1; last=; while [ \"$last\" != $(avail) ]; do last=$(avail); sleep 6; done")

	// If ext4 reuses those blocks, the snapshot saves them, and the room ends early. No write may wait.
	if got := p.tryShell("put new $(($(avail) - 20))"); got.code != 0 {
		p.expectNoSpace(got)
	}
	p.shell("rm new; put small 5")
}
