//go:build lab

package labtest

import (
	"strings"
	"testing"
)

func TestNamespaceIsConvertedWithOneRestart(t *testing.T) {
	l := startLab(t, 3, "--disk", "2G")
	l.awaitCluster()
	l.skein("run", "db", "--image", "skein/demo:v1", "--volume", "data:/data,size=64Mi", "--volume", "wal:/wal,size=64Mi")
	l.skein("run", "web", "--image", "skein/demo:v1", "--volume", "uploads:/data,size=64Mi")
	l.apply(claimWithoutClass("unused", "64Mi"), "--no-wait")

	printed := l.show("volume", "mirror", "--all")
	contains(l, "the output", printed, "skipped persistentvolumeclaim/unused")
	for _, claim := range []string{"data", "wal", "uploads"} {
		contains(l, "the output", printed, "persistentvolumeclaim/"+claim+" is mirrored")
		l.mirrored(claim).expectThin()
	}

	const stopped = "stopping the Pod to convert its volume"
	l.awaitEvents(stopped)
	if events := l.skein("events"); strings.Count(events, stopped) != 2 {
		t.Errorf("want one restart of each of the two Pods, got:\n%s", events)
	}

	before := l.skein("get", "pods", "-o", "name")
	l.skein("volume", "mirror", "--all")
	if after := l.skein("get", "pods", "-o", "name"); after != before {
		t.Errorf("a second run replaced the Pods\n%swith\n%s", before, after)
	}

	printed = l.show("volume", "mirror", "--all", "--off")
	if strings.Count(printed, " is not mirrored\n") != 3 {
		t.Errorf("want three directories, got:\n%s", printed)
	}
}
