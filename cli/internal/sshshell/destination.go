package sshshell

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// A Destination is a host to log in to. Empty parts come from the SSH configuration.
type Destination struct{ User, Host, Port string }

// destination matches [USER@]HOST[:PORT]. No part can start with "-" or contain a character that is
// special to a shell, because ssh passes the parts to ProxyCommand.
var destination = regexp.MustCompile(`^(?:(\w[\w.@-]*)@)?(?:(\w[\w.-]*)|\[([0-9a-fA-F:][0-9a-fA-F:.]*)\])(?::([0-9]+))?$`)

// ParseDestination parses [ssh://][USER@]HOST[:PORT].
func ParseDestination(text string) (Destination, error) {
	m := destination.FindStringSubmatch(strings.TrimPrefix(text, "ssh://"))
	if m == nil {
		return Destination{}, clierr.Usage("use [USER@]HOST[:PORT], with brackets around an IPv6 address, or a Host from your SSH configuration", "invalid host %q", text)
	}
	d := Destination{User: m[1], Host: m[2] + m[3], Port: m[4]}
	if port, err := strconv.ParseUint(d.Port, 10, 16); d.Port != "" && (err != nil || port == 0) {
		return Destination{}, clierr.Usage("", "invalid host %q: the port must be between 1 and 65535", text)
	}
	return d, nil
}

// Args returns the arguments of ssh that select d.
func (d Destination) Args() []string {
	var args []string
	if d.User != "" {
		args = append(args, "-l", d.User)
	}
	if d.Port != "" {
		args = append(args, "-p", d.Port)
	}
	return append(args, "--", d.Host)
}
