//go:build kernel

package volume

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk/disktest"
)

// projectIDs uses the kernel's project IDs. They work even if the kernel is built without quota
// accounting.
type projectIDs struct{ projects }

func (projectIDs) Enforced(string) bool { return true }

func TestRenameSpecialFilesUnderQuota(t *testing.T) {
	for name, assigned := range map[string]bool{"restored volume": false, "assigned by an older build": true} {
		t.Run(name, func(t *testing.T) {
			keep := disktest.Mount(t, "xfs")
			s, _ := open(t)
			s.cfg.KeepDir = keep
			s.quota = projectIDs{}
			names := []string{"link", "link2", "fifo", "file", "caf\xe9/link"}
			check(t, s.Fill("v1", func(dir string, _ int64) error {
				check(
					t, os.Mkdir(dir+"/caf\xe9", 0o700), os.Symlink("target", dir+"/link"), os.Lchown(dir+"/link", 5, 6),
					os.Link(dir+"/link", dir+"/link2"), os.Symlink("..", dir+"/caf\xe9/link"),
					unix.Mkfifo(dir+"/fifo", 0o640), os.WriteFile(dir+"/file", nil, 0o600),
				)
				for _, name := range append(names, ".") {
					check(t, unix.Lutimes(filepath.Join(dir, name), []unix.Timeval{{Sec: 1e9}, {Sec: 1e9}}))
				}
				return nil
			}))
			describe := func() (text string) {
				for _, name := range append(names, ".") {
					var st unix.Stat_t
					check(t, unix.Lstat(s.persistent("v1", dataDir, name), &st))
					target, _ := os.Readlink(s.persistent("v1", dataDir, name))
					text += fmt.Sprintf("%q %o %d:%d %d %v %s\n", name, st.Mode, st.Uid, st.Gid, st.Nlink, st.Mtim, target)
				}
				return text
			}
			before := describe()
			if assigned {
				check(t, s.quota.Assign(s.persistent("v1"), firstProject))
			}
			target := must(s.Persistent(t.Context(), "p1", "c", 0, Persistent{ID: "v1"}, ""))(t)
			want := fmt.Sprintf("bs_projectid = %d\n", must(s.quota.Project(target))(t))
			for _, name := range names { // recent kernels exempt special files from EXDEV on xfs
				var st unix.Stat_t
				check(t, unix.Lstat(filepath.Join(target, name), &st))
				out := must(exec.Command("xfs_io", "-c", fmt.Sprint("bulkstat_single ", st.Ino), keep).Output())(t)
				if !strings.Contains(string(out), want) || strings.Contains(string(out), "bs_projectid = 0\n") {
					t.Errorf("%q is not in the volume's project:\n%s", name, out)
				}
			}
			if after := describe(); after != before {
				t.Errorf("the files changed from\n%sto\n%s", before, after)
			}
			for i, name := range names {
				check(t, os.Rename(filepath.Join(target, name), fmt.Sprint(target, "/renamed", i)))
			}
		})
	}
}
