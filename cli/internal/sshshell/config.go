package sshshell

import (
	"cmp"
	"context"
	"errors"
	"os/exec"
	"os/user"
	"slices"
	"strings"
	"time"
)

// configuration returns the settings that ssh would use for d.
func configuration(ctx context.Context, d Destination, opt Options) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, opt.timeout()) // the configuration can run programs
	defer cancel()
	cmd := exec.CommandContext(ctx, "ssh", slices.Concat(opt.Args, []string{"-G"}, d.Args())...)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()

	settings := map[string]string{}
	for line := range strings.Lines(string(out)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		settings[key] = value
	}
	return settings, err
}

// HostName returns the name or address that ssh connects to for d, after applying its
// configuration.
func HostName(ctx context.Context, d Destination, opt Options) string {
	settings, _ := configuration(ctx, d, opt) // d.Host is the fallback
	return cmp.Or(settings["hostname"], d.Host)
}

// IsLocal reports whether d is the current user on this host. With another port or a proxy,
// "localhost" may be a virtual machine or the end of a tunnel.
func IsLocal(ctx context.Context, d Destination, opt Options) bool {
	if d != (Destination{Host: "localhost"}) {
		return false
	}
	settings, err := configuration(ctx, d, opt)
	if err != nil {
		return errors.Is(err, exec.ErrNotFound) && len(opt.Args) == 0
	}

	if current, err := user.Current(); err == nil && current.Username != settings["user"] {
		return false
	}
	direct := settings["proxyjump"] == "" && settings["proxycommand"] == ""
	return direct && settings["hostname"] == d.Host && settings["port"] == "22"
}
