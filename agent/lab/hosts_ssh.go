package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// The workstation is a network namespace and a home directory, from which a user reaches the hosts.
// It shares everything else with this machine.
const workstation = "workstation"

func (l *Lab) workstationName() string { return "skein-" + l.Name + "-" + workstation }

func (l *Lab) home(elem ...string) string {
	return filepath.Join(l.dir, workstation, filepath.Join(elem...))
}

// ensureWorkstation writes the SSH configuration. ssh does not look for it in $HOME, so the
// workstation's PATH starts with wrappers that pass -F.
func (l *Lab) ensureWorkstation(ctx context.Context) error {
	config := ""
	for _, h := range l.hosts() {
		config += fmt.Sprintf("Host %s\n  HostName %s\n", h.Name, publicNetwork().addr(h.number()))
	}
	config += fmt.Sprintf(`Host *
  User root
  IdentityFile %s
  IdentitiesOnly yes
  IdentityAgent none
  UserKnownHostsFile %s
  GlobalKnownHostsFile none
  UpdateHostKeys no
  ConnectTimeout 10
`, l.home(".ssh/id_ed25519"), l.home(".ssh/known_hosts"))
	if err := writeFile(l.home(".ssh/config"), config, 0o600); err != nil {
		return err
	}
	for _, program := range []string{"ssh", "scp"} {
		path, err := exec.LookPath(program)
		if err != nil {
			return hintError("install the OpenSSH client", "set up the workstation: %s not found", program)
		}
		if path == l.home("bin", program) {
			continue // this process runs on the workstation, and has found the wrapper
		}
		wrapper := fmt.Sprintf("#!/bin/sh\nexec '%s' -F %s \"$@\"\n", path, l.home(".ssh/config"))
		if err := writeFile(l.home("bin", program), wrapper, 0o700); err != nil {
			return err
		}
	}
	_, err := ensureKey(ctx, l.home(".ssh/id_ed25519"))
	return err
}

// ensureKey generates an SSH key unless it exists, and returns its public half.
func ensureKey(ctx context.Context, path string) (string, error) {
	if _, err := os.Stat(path); err != nil {
		if out, err := exec.CommandContext(ctx, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "lab", "-f", path).CombinedOutput(); err != nil {
			return "", hintError("install the OpenSSH client", "generate an SSH key: %v %s", err, bytes.TrimSpace(out))
		}
	}
	public, err := os.ReadFile(path + ".pub")
	return string(public), err
}

// provision does for a new host what a provider would do: it sets the host's name, generates its
// key and authorizes the workstation's key.
func (l *Lab) provision(ctx context.Context, h *node) error {
	if _, err := os.Stat(l.hostVarLib(h)); err == nil {
		return nil
	}
	authorized, err := ensureKey(ctx, l.home(".ssh/id_ed25519"))
	if err != nil {
		return err
	}
	root := l.hostFiles(h)
	err = errors.Join(
		writeFile(filepath.Join(root, "etc/hostname"), h.Name+"\n", 0o644),
		writeFile(filepath.Join(root, "etc/hosts"), "127.0.0.1 localhost\n127.0.1.1 "+h.Name+"\n", 0o644),
		writeFile(filepath.Join(root, "etc/ssh/authorized_keys"), authorized, 0o644),
		writeFile(filepath.Join(root, shutdownHook), "#!/bin/sh\necho \"$1\" >"+shutdownFile+"\n", 0o755),
	)
	if err != nil {
		return err
	}
	key, err := ensureKey(ctx, filepath.Join(root, "etc/ssh/ssh_host_ed25519_key"))
	if err != nil {
		return err
	}
	known, err := os.OpenFile(l.home(".ssh/known_hosts"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(known, "%s %s", publicNetwork().addr(h.number()), key)
	if err := errors.Join(err, known.Close()); err != nil {
		return err
	}
	partial := l.hostVarLib(h) + ".new"
	if out, err := exec.CommandContext(ctx, "cp", "-aT", filepath.Join(l.Hosts.Image, "var/lib"), partial).CombinedOutput(); err != nil {
		return fmt.Errorf("copy /var/lib: %w: %s", err, bytes.TrimSpace(out))
	}
	if err := os.Rename(partial, l.hostVarLib(h)); err != nil || l.Disk == 0 {
		return err
	}
	disk, err := os.Open(l.hostStorage(h))
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(disk.Fd())), disk.Close())
}

// writeFile writes a file and creates its directories. Their modes do not depend on the umask.
func writeFile(path, text string, mode os.FileMode) error {
	if err := mkdirs(filepath.Dir(path)); err != nil {
		return err
	}
	return errors.Join(os.WriteFile(path, []byte(text), mode), os.Chmod(path, mode))
}

func mkdirs(dir string) error {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	if err := mkdirs(filepath.Dir(dir)); err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(dir, 0o755), os.Chmod(dir, 0o755))
}

// awaitSystemd logs in to h and waits for its boot to finish. A failed unit is not an error.
func (l *Lab) awaitSystemd(ctx context.Context, h *node) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	var out bytes.Buffer
	cmd := exec.CommandContext(ctx, "ssh", "-F", l.home(".ssh/config"), "-o", "BatchMode=yes", "-o", "LogLevel=ERROR", h.Name,
		"systemctl is-system-running --wait | grep -qxE 'running|degraded'")
	cmd.Stdout = &out
	cmd.Stderr = &out
	if err := inNamespace(l.workstationName(), cmd.Run); err != nil {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(out.Bytes()))
	}
	return nil
}

// ExecOnWorkstation replaces this process with a command on the workstation. The command has its
// own home directory, and therefore its own CLI contexts and kubeconfig.
func (l *Lab) ExecOnWorkstation(argv []string) error {
	if err := l.requireHosts(); err != nil {
		return err
	}
	env := slices.DeleteFunc(childEnv(), func(kv string) bool {
		key, _, _ := strings.Cut(kv, "=")
		return slices.Contains([]string{"HOME", "PATH", "KUBECONFIG", "SSH_AUTH_SOCK"}, key) || strings.HasPrefix(key, "XDG_")
	})
	env = append(env, "HOME="+l.home(), "PATH="+l.home("bin")+":"+filepath.Dir(l.exe)+":"+os.Getenv("PATH"))
	return inNamespace(l.workstationName(), func() error {
		// env looks the program up in the new PATH.
		return fmt.Errorf("start %s: %w", argv[0], unix.Exec("/usr/bin/env", append([]string{"env", "--"}, argv...), env))
	})
}
