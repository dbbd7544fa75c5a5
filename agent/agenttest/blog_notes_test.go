//go:build long

package agenttest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/volume/volumetest"
)

// notes is a service next to the blog, with a claim of the same name. Its data is a series of numbered
// writes, of which each replica of a directory has its own state.
type notes struct {
	*blog
	home, second, spare *Machine // home has the volume at first, and second its other copy
}

const exitUsage = 2

// The kinds of volume, as options of "run --volume".
const (
	asDirectory = ",mirrored=false"
	asMirror    = ",mirrored"
)

// inNotes calls script with three nodes, of which the spare one is cordoned. Both copies have one note.
// Afterwards, the blog must still run with its data.
func inNotes(t *testing.T, kind string, script func(notes)) {
	t.Helper()
	inBlogOn(t, threeNodes, func(b *blog) {
		n := notes{blog: b, spare: b.machines[0], home: b.machines[1], second: b.machines[2]}
		b.depose(n.home)
		b.await("the mirrors are in sync", b.mirrorsInSync)
		b.manage("node", "cordon", n.spare.Name)
		n.runAtHome("notes", kind)
		n.addNote()
		if kind == asDirectory {
			b.manage("volume", "copy", "notes")
		}

		script(n)

		b.manage("node", "uncordon", n.spare.Name)
		b.pass(10 * time.Second)
		b.expectVersion("1")
		b.expectStored("db", "hello")
	})
}

// runArgs returns the command that runs a service with a small volume of each description.
func runArgs(name string, volumes ...string) []string {
	args := []string{"run", name, "--image", "registry.test/db:1"}
	for _, volume := range volumes {
		args = append(args, "--volume", volume+",shared,size=64Mi")
	}
	return args
}

func (n notes) runAtHome(name, kind string) {
	n.manageAtHome(runArgs(name, name+":/data"+kind)...)
}

// manageAtHome runs a command while only the home node accepts Pods.
func (n notes) manageAtHome(args ...string) {
	n.manage("node", "cordon", n.second.Name)
	n.manage(args...)
	n.manage("node", "uncordon", n.second.Name)
	n.pass(2 * time.Second)
	n.await("the mirrors are in sync", n.mirrorsInSync)
}

// awaitService returns the only container of a service.
func (b *blog) awaitService(name string) *instance {
	b.test.Helper()
	for range 60 {
		running := slices.DeleteFunc(b.runningIn(blogName), func(i *instance) bool { return i.service != name })
		if len(running) == 1 {
			return running[0]
		}
		b.pass(time.Second)
	}
	b.test.Fatalf("%s does not have one container:\n%s", name, b.finish(b.launch(b.owner, "status")).output)
	return nil
}

// writeTo adds one write to each directory of a service.
func (b *blog) writeTo(service string) {
	i := b.awaitService(service)
	i.machine.volumes.Write(i.spec.ID.Pod, func(_ string, _ int64, data volumetest.Data) int64 { return data.Last() + 1 })
}

func (n notes) addNote() {
	n.writeTo("notes")

	n.mirrors.mu.Lock()
	defer n.mirrors.mu.Unlock()
	if v := n.mirrors.ofClaim(blogName + "/notes"); v != nil {
		v.writes = v.writes.With(v.writes.Last() + 1)
	}
}

// expectNotes checks where the service runs, and how many notes it has there.
func (n notes) expectNotes(node *Machine, count int64) {
	n.test.Helper()
	n.pass(2 * time.Second)
	m := n.awaitService("notes").machine
	id := n.volumeOf("notes")
	data, _ := m.volumes.Has(id)

	n.mirrors.mu.Lock()
	defer n.mirrors.mu.Unlock()
	if v, err := n.mirrors.mounted(m.Name, id); err == nil {
		data = v.writes
	}
	if m != node || data.Len() != count {
		n.test.Errorf("the service has %d notes on %s, want %d on %s", data.Len(), m.Name, count, node.Name)
	}
}

func (n notes) expectMirrored() {
	n.test.Helper()
	if object.MirrorOf(n.stores.latest(), n.volumeOf("notes")) == nil {
		n.test.Error("the volume is still a directory")
	}
	n.expectNotes(n.home, 1)
}

// alterCopy changes a node's copy of the mirrored volume.
func (n notes) alterCopy(m *Machine, change func(*mirrorCopy)) {
	n.mirrors.mu.Lock()
	defer n.mirrors.mu.Unlock()
	change(n.mirrors.ofClaim(blogName + "/notes").copies[m.Name])
	n.mirrors.wakeAll()
}

// untilLost is enough time to elect a leader and to declare a node lost.
const untilLost = 40 * time.Second

func (b *blog) lose(m *Machine) {
	b.cutPower(m)
	b.pass(untilLost)
}

// depose makes sure that a node is not the leader, which could not be removed.
func (b *blog) depose(m *Machine) {
	if b.leader() != m {
		return
	}
	b.Kill(m)
	b.pass(10 * time.Second)
	b.Start(m)
	b.pass(10 * time.Second)
}

// loseHomeAfterSecond loses the home node before the second one, which must be off, can catch up.
func (n notes) loseHomeAfterSecond() {
	n.cutPower(n.home)
	n.Start(n.second)
	n.pass(untilLost)
}

// pasteRefused runs the command line that follows intro, which must fail, and returns its output.
func (b *blog) pasteRefused(output, intro string) string {
	b.test.Helper()
	return b.expectExit(b.launchLine(b.suggested(output, intro)), exitFailed)
}

// fillIn replaces a placeholder in the commands of an output.
func fillIn(output, placeholder, value string) string {
	return strings.ReplaceAll(output, " "+placeholder, " "+value)
}

// queueManifest writes the manifest of a workload with one volume, and returns its path.
func (b *blog) queueManifest(kind, source string) string {
	return b.writeFile("queue.yaml", fmt.Sprintf(`{apiVersion: apps/v1, kind: %s, metadata: {name: queue}, spec: {
  selector: {matchLabels: {app: queue}}, template: {metadata: {labels: {app: queue}}, spec: {volumes: [{name: data, %s}],
    containers: [{name: queue, image: "registry.test/db:1", volumeMounts: [{name: data, mountPath: /data}]}]}}}}`, kind, source))
}
