//go:build lab && hosts

package labtest

import (
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/internal/backup/s3bucket/s3test"
)

// A backupDestination outlives the servers that use it.
type backupDestination struct {
	url string
	// connect gives the root user of a host access to the destination.
	connect func(host string)
}

const usbMountPoint = "/mnt/usb"

// newLoopDisk returns a directory on an ext4 file system that one host at a time can mount.
func (l *hostLab) newLoopDisk() backupDestination {
	l.Helper()
	const attach = `truncate --size 2G "$0"; mkfs.ext4 -q "$0"; losetup --find --show "$0"`
	got := l.do(exec.Command("sh", "-ec", attach, filepath.Join(l.TempDir(), "disk")))
	if got.code != 0 {
		l.Fatalf("create a disk: %s", got.err)
	}
	device := strings.TrimSpace(got.out)
	l.Cleanup(func() { l.check(exec.Command("losetup", "--detach", device).Run()) })

	return backupDestination{
		url:     usbMountPoint + "/skein",
		connect: func(host string) { l.ssh(host, "mkdir -p "+usbMountPoint+"; mount "+device+" "+usbMountPoint) },
	}
}

// newNAS returns a directory of an unprivileged user on a host with OpenSSH.
func (l *hostLab) newNAS(nas string) backupDestination {
	hostKey := l.ssh(nas, "cat /etc/ssh/ssh_host_ed25519_key.pub")
	return backupDestination{
		url: "sftp://admin@" + publicAddress(nas) + "/~/backups",
		connect: func(host string) {
			l.authorizeOnNAS(nas, l.ssh(host, fmt.Sprintf(`ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519 </dev/null
				echo '%s %s' >>~/.ssh/known_hosts; cat ~/.ssh/id_ed25519.pub`, publicAddress(nas), hostKey)))
		},
	}
}

func (l *hostLab) authorizeOnNAS(nas, line string) {
	l.Helper()
	l.ssh("admin@"+nas, "mkdir -p .ssh; cat >>.ssh/authorized_keys <<'END'\n"+line+"\nEND")
}

// bucketVariables is the file on a host that has the bucket's credentials.
const bucketVariables = "/root/bucket.env"

// newBucket returns a bucket on an S3 server that the hosts can reach.
func (l *hostLab) newBucket() backupDestination {
	l.Helper()
	server := s3test.Start(l.T)
	server.CreateBucket(l.T, "backups")
	target, err := url.Parse(server.URL)
	l.check(err)

	const endpoint = drillServices + ":9000"
	provider := place.Node(name, "switch")
	l.check(provider.Do(exec.Command("ip", "address", "add", drillServices+"/24", "dev", "br0").Run))
	listener, err := provider.Listen(endpoint)
	l.check(err)
	proxy := &http.Server{Handler: httputil.NewSingleHostReverseProxy(target)}
	go proxy.Serve(listener)
	l.Cleanup(func() { _ = proxy.Close() })

	variables := fmt.Sprintf("AWS_ENDPOINT_URL=http://%s AWS_ACCESS_KEY_ID=%s AWS_SECRET_ACCESS_KEY=%s", endpoint, s3test.AccessKey, s3test.SecretKey)
	return backupDestination{
		url:     "s3://backups/skein",
		connect: func(host string) { l.ssh(host, "echo export "+variables+" >"+bucketVariables) },
	}
}
