//go:build lab

package labtest

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"
)

// awaitHint returns the status, once it contains text.
func (l *lab) awaitHint(text string) (status string) {
	l.Helper()
	l.await(mirrorTimeout, "a hint with "+text, func() string {
		status = l.try("status").out
		if !strings.Contains(status, text) {
			return status + "."
		}
		return ""
	})
	l.Log(status)
	return status
}

// awaitRoom waits until the status no longer asks for disk space.
func (l *lab) awaitRoom() {
	l.Helper()
	l.await(mirrorTimeout, "the end of the warning", func() string {
		if status := l.try("status").out; strings.Contains(status, "free up space") {
			return status
		}
		return ""
	})
}

// expectTable waits until the service runs, and has the file "table" with a checksum.
func (p roomProject) expectTable(sum string) {
	p.Helper()
	p.await(mirrorTimeout, "the table", func() string {
		if got := p.tryShell("md5sum table"); strings.TrimSpace(got.out) != sum {
			return got.out + got.err + "."
		}
		return ""
	})
}

func TestHintsOfAFullDiskWork(t *testing.T) {
	l := startRoomLab(t, 1)
	c := checkout{l, t.TempDir()}
	shop := roomProject{l, "shop"}
	shop.release(1)

	t.Log("a snapshot takes the space")
	shop.shell("put table 150")
	c.sh("skein volume snapshot data -n shop --name large")
	sum := shop.shell("put table 150; md5sum table")
	c.sh("skein volume snapshot data -n shop --name small")
	removeBallast := l.leaveFree("n1", 180)

	c.paste(l.awaitHint("--delete NAME"), "--delete", "NAME", "large")
	l.awaitRoom()
	shop.expectTable(sum)
	c.sh("skein cp -n shop data@small:table table; md5sum table", sum)
	c.sh("skein volume snapshot data -n shop --delete small")
	removeBallast()

	t.Log("the volume takes the space, and its writes wait")
	c.sh("skein annotate pvc data -n shop skein.dev/when-full=wait")
	shop.awaitAvailable(2048, math.MaxInt)
	l.leaveFree("n1", 1000)
	var writer sync.WaitGroup
	writer.Go(func() { l.try("exec", "-n", "shop", "deploy/db", "--", "sh", "-ec", roomFunctions+"put log 1200") })

	status := l.awaitHint("--replicas 0")
	c.paste(status, "--replicas 0")
	writer.Wait()
	c.paste(status, "--replicas 1")
	shop.shell("rm -f log; sync -f .") // never flushed, so it may have been discarded with the writes
	l.awaitRoom()
	shop.shell("put more 100")
	shop.expectTable(sum)
}

// reservingClaim takes more than half of a node's disk.
const reservingClaim = `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
  spec: {storageClassName: mirrored, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1100Mi}}}}`

func TestHintsOfARestoreWithoutRoomWork(t *testing.T) {
	const restore = "skein volume restore data backup -n shop --replace"
	l := startRoomLab(t, 1)
	c := l.newCheckout(strings.Replace(fmt.Sprintf(roomCompose, 1), "data: {}", "data: {external: true}", 1))
	shop := roomProject{l, "shop"}
	c.sh("skein create namespace shop")
	l.apply(reservingClaim, "-n", "shop")
	c.sh("skein apply -p shop")
	sum := shop.shell("put table 5; md5sum table")
	c.sh("skein volume backup data backup -n shop")
	shop.shell("put table 5")

	t.Log("the old volume has reserved the space")
	refusal := c.exits(1, restore, "nothing was changed", "stop the claim's Pods")
	c.sh("skein scale deploy/db -n shop --replicas 0")
	c.paste(refusal, "volume rm", "CLAIM", "data")
	c.sh(restore + "; skein scale deploy/db -n shop --replicas 1")
	shop.expectTable(sum)

	t.Log("other files take the space")
	c.sh("skein scale deploy/db -n shop --replicas 0; skein volume rm data -n shop --now")
	c.sh(`timeout 120 sh -c 'while skein get pv -o name | grep -q .; do sleep 1; done'`)
	l.leaveFree("n1", 500)
	c.paste(c.sh(restore, "cannot start"), "--off")
	c.sh("skein scale deploy/db -n shop --replicas 1")
	shop.expectTable(sum)
}

func TestHintsOfConversionsWork(t *testing.T) {
	c := startCheckoutLab(t, 1).newCheckout(shopOnDirectory)
	c.sh("skein volume mirror --default; skein apply; " + writeOrders)
	const skipSnapshot = "skein volume snapshot data -n shop --skip-for-resync" // only for a mirrored volume

	for _, request := range []struct {
		command string
		code    int
	}{
		{"sed -i 's/mirrored: true/mirrored: false/' compose.yaml; skein apply", 0},
		{"skein run other -n shop --image shell:1 --volume data:/data,mirrored=false", 1},
		{"skein annotate pvc/data -n shop skein.dev/mirrored=false", 0},
	} {
		c.paste(c.sh("sed -i 's/mirrored: false/mirrored: true/' compose.yaml; skein apply"), "volume mirror")
		c.exits(1, skipSnapshot, "are in sync")
		c.awaitOrders()

		c.paste(c.exits(request.code, request.command), "--off")
		c.exits(1, skipSnapshot, "is a directory")
		c.awaitOrders()
	}
}
