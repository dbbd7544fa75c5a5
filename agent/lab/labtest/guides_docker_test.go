//go:build lab

package labtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/skein-dev/skein/internal/dev/testcgroup"
	"github.com/skein-dev/skein/internal/dev/testsshd"
)

// dockerGuide needs a Docker host, so it is not in guideSequences.
const dockerGuide = "start/move-to-another-server"

// dockerHostScript runs Docker Engine and sshd. It starts when a line arrives on standard input,
// which means that eth0 exists. Its arguments are a directory, a cgroup and the sshd program.
const dockerHostScript = `
read -r _
mount -t proc proc /proc
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /srv
test ! -d /etc/docker || mount -t tmpfs tmpfs /etc/docker
mount --bind "$1/lib" /var/lib
mkdir /run/sshd
ip link set lo up
ip address add 10.213.0.200/24 dev eth0
ip link set eth0 up
"$3" -e -f "$1/sshd_config"
exec dockerd --cgroup-parent "/$2" --default-address-pool base=172.20.0.0/14,size=24
`

// This test needs Docker, OpenSSH and the files that "make lab-test" prepares.
func TestMoveFromDockerHost(t *testing.T) {
	images := guideImages(t)
	images["postgres:18"] = realPostgres(t)
	g := newGuideLab(t, "docker", images)
	g.up(t)
	g.startDockerHost(t)
	g.runPage(t, dockerGuide, "default")
}

// startDockerHost starts old.example.com in its own network, mount and PID namespaces, and connects
// it to the lab.
func (g *guideLab) startDockerHost(t *testing.T) {
	t.Helper()
	compose, err := filepath.Abs(guideRepo + "/.cache/docker-compose/bin/docker-compose")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	cgroup := fmt.Sprint("labtest-docker-", os.Getpid())
	g.host(t, fmt.Sprintf(`cd %s
mkdir -p lib client/cli-plugins
ln -s "$(realpath -e %s)" client/cli-plugins/docker-compose
ssh-keygen -q -t ed25519 -N '' -f host
ssh-keygen -q -t ed25519 -N '' -f user
echo "10.213.0.200 $(cat host.pub)" >known
printf '%%s\n' "HostKey $PWD/host" "AuthorizedKeysFile $PWD/user.pub" "SetEnv DOCKER_CONFIG=$PWD/client \"PATH=%s\"" \
	'StrictModes no' 'UsePAM no' 'PermitUserRC no' >sshd_config
printf '%%s\n' "IdentityFile $PWD/user" "UserKnownHostsFile $PWD/known" 'IdentitiesOnly yes' 'BatchMode yes' \
	'Host old.example.com' 'HostName 10.213.0.200' >"$HOME/ssh_config"`, dir, compose, os.Getenv("PATH")))

	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command("sh", "-ec", dockerHostScript, "sh", dir, cgroup, testsshd.Program(t))
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNET, Unshareflags: syscall.CLONE_NEWNS}
	start, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill() // PID 1 of its namespace, so sshd, the containers and their mounts go too
		cmd.Wait()
		if err := testcgroup.RemoveAll(cgroup); err != nil {
			t.Errorf("remove cgroups: %v", err)
		}

		text, _ := os.ReadFile(log.Name())
		if t.Failed() {
			t.Logf("the Docker host's log:\n%s", text[max(0, len(text)-3000):])
		}
	})
	g.host(t, fmt.Sprintf(`nsenter --net="/run/netns/skein-$LAB-switch" ip link add dockerhost up master br0 type veth peer name eth0 netns %d`, cmd.Process.Pid))
	fmt.Fprintln(start)

	shell := &guideShell{netns: g.workstation, dir: dir, scratch: t.TempDir(), env: g.env(t, os.DevNull)}
	for _, ref := range []string{"nginx:1.28", "postgres:18"} {
		if out, err := shell.runStep(t, guideStep{text: "ssh root@old.example.com docker load <" + g.images[ref], retry: true}); err != nil {
			t.Fatalf("load %s: %v\n%s", ref, err, out)
		}
	}
}
