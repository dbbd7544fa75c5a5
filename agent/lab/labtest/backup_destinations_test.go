//go:build lab

package labtest

import (
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/dev/testsshd"
)

const notesApp = `
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: notes}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}}
---
apiVersion: v1
kind: Pod
metadata: {name: notes}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: main, image: "skein/demo:v1", args: [sleep], volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: notes}}]
`

// startNotes runs a Pod whose volume has the file /data/note.
func (l *lab) startNotes(text string) {
	l.Helper()
	l.apply(notesApp)
	file := filepath.Join(l.TempDir(), "note")
	l.check(os.WriteFile(file, []byte(text), 0o600))
	l.skein("cp", file, "notes:/data/note")
}

// A usbDisk is a file system that keeps its files while it is not mounted at its usual place.
type usbDisk struct {
	l     *lab
	shelf string
}

func (l *lab) newUSBDisk(size string) usbDisk {
	l.Helper()
	d := usbDisk{l, l.TempDir()}
	l.check(unix.Mount("tmpfs", d.shelf, "tmpfs", 0, "size="+size))
	l.Cleanup(func() { unix.Unmount(d.shelf, unix.MNT_DETACH) })
	return d
}

func (d usbDisk) mount(dir string) (unmount func()) {
	d.l.Helper()
	d.l.check(unix.Mount(d.shelf, dir, "", unix.MS_BIND, ""))
	unmount = sync.OnceFunc(func() { d.l.check(unix.Unmount(dir, unix.MNT_DETACH)) })
	d.l.Cleanup(unmount)
	return unmount
}

func TestTwoDisksTakeTurnsOnAFollower(t *testing.T) {
	key := newBackupKey(t)
	l := startLab(t, 3)
	l.awaitCluster()
	l.startNotes("remember the milk")
	_, follower := l.leader()

	mountPoint := t.TempDir()
	destination := filepath.Join(mountPoint, "skein")
	create := []string{"backup", "create", destination, "--recipient", key.recipient}
	schedule := append(slices.Clip(create), "--schedule", "* * * * *", "--keep", "1s", "--keep-min", "1")
	first := l.newUSBDisk("64m")
	unmount := first.mount(mountPoint)

	l.expectError(2, "add --node", schedule...)
	contains(l, "the schedule", l.show(append(schedule, "--node", follower)...), destination+" on node "+follower)
	expiring := l.awaitScheduledBackup(destination, time.Time{})
	l.awaitScheduledBackup(destination, expiring.Time)
	l.await(time.Minute, "the first backup to expire", func() string {
		if list := l.skein("backup", "ls", destination); strings.Contains(list, expiring.ID) {
			return list
		}
		return ""
	})

	unmount()
	l.Log(l.awaitStatus("may not be mounted"))
	l.expectError(1, "had backups and now has none", create...)
	if entries, err := os.ReadDir(mountPoint); err != nil || len(entries) > 0 {
		t.Fatalf("the empty mount point has the entries %v (%v)", entries, err)
	}

	l.newUSBDisk("64m").mount(mountPoint)
	l.show(append(create, "--new-destination")...)
	l.awaitScheduledBackup(destination, time.Now())
	status := l.awaitStatus("another disk last got a backup")
	if strings.Contains(status, "protects little") || strings.Contains(status, "failed") {
		t.Errorf("the status with the second disk:\n%s", status)
	}
	l.show("backup", "schedules")
	for _, dir := range []string{destination, filepath.Join(first.shelf, "skein")} {
		l.skein("backup", "verify", dir, "--identity-file", key.file)
	}
	l.show("backup", "unschedule", destination)
}

func TestDestinationOnTheDiskOfTheData(t *testing.T) {
	key := newBackupKey(t)
	l := startLab(t, 1)
	l.startNotes("remember the milk")

	create := []string{"backup", "create", filepath.Join(filepath.Dir(l.dataDir("n1")), "backups"), "--recipient", key.recipient}
	contains(l, "the backup", l.show(create...), "protects little")
	contains(l, "the schedule", l.show(append(create, "--schedule", "@daily")...), "protects little")
	l.Log(l.awaitStatus("protects little", "no backup has been fully verified"))
}

const nasAddress = "10.213.0.240"

// useNAS gives the user's ssh a key for a server, under the address at which the nodes see it. It returns the
// line for authorized_keys.
func useNAS(t *testing.T, server *testsshd.Server) string {
	t.Helper()
	ssh, err := exec.LookPath("ssh")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	_, port, _ := net.SplitHostPort(server.Address)
	script := fmt.Sprintf(`ssh-keygen -q -t ed25519 -N '' -f user; echo 'nas %[1]s' >known
		printf '%%s\n' 'HostName 127.0.0.1' 'Port %[2]s' 'HostKeyAlias nas' 'IdentityFile %[3]s/user' 'IdentityAgent none' 'UserKnownHostsFile %[3]s/known' >config
		printf '#!/bin/sh\nexec %[4]s -F %[3]s/config "$@"\n' >ssh; chmod +x ssh; cat user.pub`, server.HostKey(), port, dir, ssh)
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	line, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	return string(line)
}

// connectNAS makes a server reachable for the nodes.
func (l *lab) connectNAS(server *testsshd.Server) {
	l.Helper()
	listener, err := l.client(nasAddress).Listen(nasAddress + ":22")
	l.check(err)
	l.Cleanup(func() { listener.Close() })

	forward := func(to, from net.Conn) {
		io.Copy(to, from)
		to.Close()
	}
	go func() {
		for {
			node, err := listener.Accept()
			if err != nil {
				return
			}
			nas, err := net.Dial("tcp", server.Address)
			if err != nil {
				node.Close()
				continue
			}
			go forward(nas, node)
			go forward(node, nas)
		}
	}()
}

func TestScheduleOverSFTPSurvivesATotalLoss(t *testing.T) {
	server := testsshd.Start(t, 20*time.Millisecond)
	key := newBackupKey(t)
	userKey := useNAS(t, server)
	destination := "sftp://root@" + nasAddress + filepath.Join(t.TempDir(), "skein")
	create := []string{"backup", "create", destination, "--recipient", key.recipient}
	schedule := append(slices.Clip(create), "--schedule", "* * * * *")
	note := rand.Text()

	if !t.Run("backup", func(t *testing.T) { // the subtest's cleanup deletes the lab
		l := startLab(t, 1)
		l.connectNAS(server)
		l.startNotes(note)

		l.expectError(1, "Permission denied", "backup", "ls", destination)
		refused := l.try(schedule...)
		l.Logf("%s%s", refused.err, refused.out)
		server.Authorize(userKey + refused.out)

		contains(l, "the schedule", l.show(schedule...), server.Fingerprint())
		l.awaitScheduledBackup(destination, time.Time{})

		server.CutAfter(20_000)
		manual := strings.TrimSpace(l.skein(append(create, "-q")...))
		l.show("backup", "rm", destination+"/"+manual, "--force")
		l.show("backup", "verify", destination, "--identity-file", key.file)
	}) {
		return
	}

	l := startLab(t, 1)
	l.connectNAS(server)
	l.show("backup", "restore", destination, "--identity-file", key.file)
	file := filepath.Join(t.TempDir(), "note")
	l.skein("cp", "notes:/data/note", file)
	if got, err := os.ReadFile(file); string(got) != note {
		t.Errorf("the restored file has the content %q (%v)", got, err)
	}

	resumed := time.Now()
	l.show("backup", "resume")
	l.awaitScheduledBackup(destination, resumed.Add(-time.Second))

	server.ReplaceHostKey()
	l.Log(l.awaitStatus("--host-key " + server.Fingerprint()))
	l.expectError(1, "Host key verification failed", "backup", "ls", destination)
	l.show(append(schedule, "--host-key", server.Fingerprint())...)
	l.awaitOutput("OK", "backup", "schedules")
}
