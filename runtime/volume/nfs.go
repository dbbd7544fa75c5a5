package volume

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// NFS says how an export is mounted.
type NFS struct {
	Server   string   // its name or address
	Options  []string // as mount takes them: nfsvers=4.1, noatime
	ReadOnly bool
}

const (
	nfsPort = "2049"
	// nfsPatience is how long a server may take to answer. The kernel would wait for minutes.
	nfsPatience = 5 * time.Second
)

// nfsFlags are the options that are the kernel's own, and not those of its NFS client. Those with
// 0 say what is so anyway, or how mount itself behaves.
var nfsFlags = map[string]uintptr{
	"ro": unix.MS_RDONLY, "noatime": unix.MS_NOATIME, "nodiratime": unix.MS_NODIRATIME, "relatime": unix.MS_RELATIME, "strictatime": unix.MS_STRICTATIME,
	"nosuid": unix.MS_NOSUID, "nodev": unix.MS_NODEV, "noexec": unix.MS_NOEXEC, "sync": unix.MS_SYNCHRONOUS, "dirsync": unix.MS_DIRSYNC,
	"defaults": 0, "rw": 0, "async": 0, "atime": 0, "suid": 0, "dev": 0, "exec": 0, "auto": 0, "noauto": 0, "_netdev": 0, "nofail": 0, "bg": 0, "fg": 0,
}

// split parts the options of an export into the kernel's flags, the version that is asked for, the
// server's port, and what the NFS client reads.
func (n *NFS) split() (flags uintptr, version, port string, rest []string) {
	port = nfsPort
	for _, all := range n.Options {
		for one := range strings.SplitSeq(all, ",") {
			one = strings.TrimSpace(one)
			name, value, _ := strings.Cut(one, "=")
			if flag, is := nfsFlags[one]; is {
				flags |= flag
				continue
			}
			switch name {
			case "", "retry", "addr", "clientaddr":
			case "vers", "nfsvers":
				version = value
			case "v2", "v3", "v4", "v4.0", "v4.1", "v4.2":
				version = name[1:]
			case "port":
				port = value
				rest = append(rest, one)
			default:
				rest = append(rest, one)
			}
		}
	}
	if n.ReadOnly {
		flags |= unix.MS_RDONLY
	}
	return flags | unix.MS_NODEV, version, port, rest
}

// nfsVersions returns the protocol versions to try, in order. The kernel does not negotiate: it
// reads "vers=4" as 4.0, which many servers have disabled.
func nfsVersions(version string, options []string) []string {
	if version != "" && version != "4" {
		return []string{version}
	}
	if slices.ContainsFunc(options, func(o string) bool { return strings.HasPrefix(o, "minorversion=") }) {
		return []string{"4"}
	}
	return []string{"4.2", "4.1", "4.0"}
}

// versionRefused reports whether a lower minor version may succeed. A kernel without support for a
// version returns EINVAL, and some servers answer one with EACCES.
func versionRefused(err error) bool {
	return errors.Is(err, unix.EPROTONOSUPPORT) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EACCES)
}

// A mountFunc is unix.Mount.
type mountFunc func(source, target, fstype string, flags uintptr, data string) error

// mount mounts an export with the highest version that both sides support. It can block forever.
func (n *NFS) mount(ctx context.Context, export, at string, mount mountFunc) error {
	flags, version, port, rest := n.split()
	server, client, err := n.reach(ctx, port)
	if err != nil {
		return err
	}
	host := server.String()
	if server.Is6() {
		host = "[" + host + "]"
	}
	var failure error
	for _, v := range nfsVersions(version, rest) {
		data := append([]string{"vers=" + v, "addr=" + server.String(), "clientaddr=" + client.String()}, rest...)
		if strings.HasPrefix(v, "3") {
			data = slices.Delete(data, 2, 3) // of version 4 alone
		}
		err := mount(host+":"+export, at, "nfs", flags, strings.Join(data, ","))
		if !versionRefused(err) {
			return n.explain(export, err)
		}
		// Keep "access denied" from 4.2 when the server then refuses 4.0 as a version.
		if !errors.Is(failure, unix.EACCES) && (failure == nil || !errors.Is(err, unix.EPROTONOSUPPORT)) {
			failure = err
		}
		if ctx.Err() != nil {
			break
		}
	}
	return n.explain(export, failure)
}

// reach finds the address of the server, and the own one by which it is reached.
func (n *NFS) reach(ctx context.Context, port string) (server, client netip.Addr, err error) {
	ctx, cancel := context.WithTimeout(ctx, nfsPatience)
	defer cancel()
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(n.Server, port))
	if err != nil {
		return server, client, fmt.Errorf("nfs server %s does not answer: %w", n.Server, err)
	}
	defer conn.Close()
	remote, local := conn.RemoteAddr().(*net.TCPAddr).AddrPort(), conn.LocalAddr().(*net.TCPAddr).AddrPort() //nolint:forcetypeassert // of TCP
	return remote.Addr().Unmap(), local.Addr().Unmap(), nil
}

// explain says what to do about an export that cannot be mounted.
func (n *NFS) explain(export string, err error) error {
	hint := ""
	switch {
	case err == nil:
		return nil
	case errors.Is(err, errMountTimeout):
		hint = ": the server accepts connections but does not respond"
	case errors.Is(err, unix.ENODEV):
		hint = ": the kernel of this node has no NFS client: \"modprobe nfs\" loads it"
	case errors.Is(err, unix.EPROTONOSUPPORT):
		hint = ": the server does not offer this version: write mountOptions: [nfsvers=3, nolock] for an old one"
	case errors.Is(err, unix.ENOENT):
		hint = ": the server has no such export"
	case errors.Is(err, unix.EACCES), errors.Is(err, unix.EPERM):
		hint = ": the server does not let this node in"
	case errors.Is(err, unix.EINVAL):
		hint = ": the kernel does not take one of its mountOptions"
	}
	return fmt.Errorf("mount %s:%s: %w%s", n.Server, export, err, hint)
}
