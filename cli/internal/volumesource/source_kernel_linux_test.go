//go:build kernel

package volumesource

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/dev/testsshd"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

func shell(t *testing.T, dir, script string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// useOpenSSH makes "ssh" reach a real sshd under the name "old". The server runs in inetd mode as
// the client's ProxyCommand, in its own network and mount namespaces, so it listens on no port.
// prefix is shell code that runs before the session's command. The server's pid is in DIR/pid.
func useOpenSSH(t *testing.T, prefix string) (dir string) {
	t.Helper()
	ssh, err := exec.LookPath("ssh")
	if err != nil {
		t.Fatal(err)
	}
	dir = t.TempDir()
	writeFiles(t, dir, map[string]string{
		"sshd_config": fmt.Sprintf("HostKey %[1]s/host\nAuthorizedKeysFile %[1]s/user.pub\nStrictModes no\nUsePAM no\nLogLevel ERROR\nForceCommand sh %[1]s/session\n", dir),
		"ssh_config": fmt.Sprintf("IdentityFile %[1]s/user\nIdentitiesOnly yes\nIdentityAgent none\nBatchMode yes\nUserKnownHostsFile %[1]s/known\n"+
			"ProxyCommand unshare --net --mount sh %[1]s/serve\n", dir),
		"serve":   fmt.Sprintf("mount -t tmpfs tmpfs /run && mkdir /run/sshd && echo $$ >%[1]s/pid && exec %[2]s -i -e -f %[1]s/sshd_config\n", dir, testsshd.Program(t)),
		"session": "echo welcome\n" + prefix + "\neval \"exec $SSH_ORIGINAL_COMMAND\"\n",
		"bin/ssh": fmt.Sprintf("#!/bin/sh\nexec %s -F %s/ssh_config \"$@\"\n", ssh, dir),
	})
	shell(t, dir, `chmod +x bin/ssh; ssh-keygen -q -t ed25519 -N '' -f host; ssh-keygen -q -t ed25519 -N '' -f user; echo "old $(cat host.pub)" >known`)
	t.Setenv("PATH", dir+"/bin:"+os.Getenv("PATH"))
	return dir
}

// describe returns everything about a tree that an import must keep.
func describe(t *testing.T, dir string) map[string]string {
	t.Helper()
	out := map[string]string{}
	filepath.WalkDir(dir, func(file string, e fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err == nil {
			err = unix.Lstat(file, &st)
		}
		if err != nil {
			t.Fatal(err)
		}
		attrs, _ := xattr.List(file)
		link, _ := os.Readlink(file)
		var data []byte
		if e.Type().IsRegular() {
			data, _ = os.ReadFile(file)
		}
		out[strings.TrimPrefix(file, dir)] = fmt.Sprintf("%o %d:%d links %d time %d %q %q %x", st.Mode, st.Uid, st.Gid, st.Nlink, st.Mtim.Nano(), attrs, link, sha256.Sum256(data))
		return nil
	})
	return out
}

func TestImportKeepsMetadata(t *testing.T) {
	useOpenSSH(t, "")
	dir := filepath.Join(t.TempDir(), `it's "$(touch x)" \ ;*`+"\n")
	writeFiles(t, dir, map[string]string{"db/table": "rows", "db/new\nline\\": "1", "\xff": "2", strings.Repeat("long", 50): "3", "setuid": "4"})
	shell(t, dir, `ln db/table same; ln -s db/table link; mkfifo pipe; mkdir empty; truncate -s 3M sparse; echo end >>sparse
		chown -R 999:3000000 db; chown -h 5:6 link; chmod 700 db; chmod 4755 setuid; chown 70:70 .; chmod 2750 .; touch -d '2001-02-03 04:05:06.789' db`)
	const acl = "\x02\x00\x00\x00\x01\x00\x07\x00\xff\xff\xff\xff\x02\x00\x04\x00\x09\x00\x00\x00\x04\x00\x00\x00\xff\xff\xff\xff\x10\x00\x04\x00\xff\xff\xff\xff\x20\x00\x00\x00\xff\xff\xff\xff"
	for name, value := range map[string]string{"user.a=b%": "\x00binary\xff", "user.empty": "", "system.posix_acl_access": acl} {
		if err := unix.Setxattr(filepath.Join(dir, "db/table"), name, []byte(value), 0); err != nil {
			t.Fatal(err)
		}
	}
	file := filepath.Join(t.TempDir(), "data.tar.gz")
	shell(t, dir, "tar -c -z --format=posix --sparse --xattrs --xattrs-include='*' -f "+file+" .")
	want := describe(t, dir)
	for name, source := range map[string]string{"directory": dir, "archive": file, "ssh": "ssh://root@old" + dir} {
		t.Run(name, func(t *testing.T) {
			got := read(t, source, Options{Stderr: t.Output()})
			if diff := cmp.Diff(want, describe(t, got.unpack(t))); diff != "" || got.warnings != "" {
				t.Errorf("warnings %q (-want +got):\n%s", got.warnings, diff)
			}
		})
	}
}

// unreadableDir returns a directory with a file that root can read only with its capabilities.
func unreadableDir(t *testing.T) string {
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"public": "1", "secret": "2"})
	shell(t, dir, "chown 999 secret; chmod 600 secret")
	return dir
}

func TestUnreadableLocalFileFails(t *testing.T) {
	t.Parallel()
	dir := unreadableDir(t)
	runtime.LockOSThread() // never unlocked, so the thread exits with the test
	if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &new([2]unix.CapUserData)[0]); err != nil {
		t.Fatal(err)
	}
	got := read(t, dir, Options{})
	got.wantError(t, `secret": permission denied`)
}

func TestUnreadableRemoteFileNeedsSudo(t *testing.T) {
	// The session has no capabilities, unless its command starts with sudo.
	useOpenSSH(t, `case $SSH_ORIGINAL_COMMAND in "sudo -n sh") exec sh ;; *) exec setpriv --bounding-set=-all sh ;; esac`)
	dir := unreadableDir(t)
	read(t, "ssh://old"+dir, Options{Stderr: t.Output()}).wantError(t, "could not be read\nadd --sudo")
	read(t, "ssh://old"+dir+"/missing", Options{Stderr: t.Output()}).wantError(t, "cannot open the directory")
	if got := listing(t, read(t, "ssh://old"+dir, Options{Sudo: true}).unpack(t)); got != "public=1 secret=2" {
		t.Errorf("with sudo: got %q, want both files", got)
	}
}

func TestChangingRemoteDirectoryIsRejected(t *testing.T) {
	useOpenSSH(t, "")
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			dir, opt := changingDir(t, change)
			read(t, "ssh://old"+dir, opt).wantError(t, "changed while it was being read")
		})
	}
}

func TestLostSSHConnectionFails(t *testing.T) {
	server := useOpenSSH(t, "")
	dir, opt := changingDir(t, func(string) error {
		var pid int
		text, err := os.ReadFile(server + "/pid")
		if err == nil {
			_, err = fmt.Sscan(string(text), &pid)
		}
		if err != nil {
			return err
		}
		// Newer releases of sshd serve the session in one of their child processes.
		children, _ := os.ReadFile(fmt.Sprintf("/proc/%[1]d/task/%[1]d/children", pid))
		for field := range strings.FieldsSeq(string(children)) {
			if child, err := strconv.Atoi(field); err == nil {
				defer unix.Kill(child, unix.SIGKILL)
			}
		}
		return unix.Kill(pid, unix.SIGKILL)
	})
	read(t, "ssh://old"+dir, opt).wantError(t, "the ssh connection to old failed")
	read(t, "ssh://unknown-key"+dir, Options{}).wantError(t, "the ssh connection to unknown-key failed")
}

func TestRemoteHostWithBusyBox(t *testing.T) {
	tools := t.TempDir()
	shell(t, tools, `for program in sh tar find stat du cut grep; do ln -s "$(command -v busybox)" $program; done; ln -s "$(command -v cksum)" .`)
	useOpenSSH(t, "PATH="+tools)
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"d/a": "1"})
	got := read(t, "ssh://old"+dir, Options{Stderr: t.Output()})
	if files := listing(t, got.unpack(t)); files != "d/a=1" || !strings.Contains(got.warnings, "does not have GNU tar") {
		t.Errorf("got %q with warnings %q, want d/a and a warning about attributes", files, got.warnings)
	}
}
