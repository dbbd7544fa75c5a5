package dockerengine

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
)

// Defaults are the settings that a daemon gives to containers, and that its API does not report.
type Defaults struct {
	DNS        []string `json:"dns"`
	DNSSearch  []string `json:"dns-search"`
	DNSOptions []string `json:"dns-opts"`
	Init       bool     `json:"init"`
}

// ReadDefaults returns the Defaults of the daemon behind a socket of this host.
func ReadDefaults(socket string) (Defaults, error) {
	commandLine, _ := os.ReadFile("/proc/" + strconv.Itoa(DaemonPID(socket)) + "/cmdline") // the default file still applies
	return readDefaults(strings.Split(string(commandLine), "\x00")[1:], "/etc/docker/daemon.json")
}

// readDefaults merges the arguments of dockerd with its configuration file. The daemon does not start if both
// have the same option.
func readDefaults(args []string, file string) (d Defaults, _ error) {
	flags := pflag.NewFlagSet("dockerd", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	flags.StringVar(&file, "config-file", file, "")
	flags.StringSliceVar(&d.DNS, "dns", nil, "")
	flags.StringArrayVar(&d.DNSSearch, "dns-search", nil, "")
	flags.StringArrayVar(&d.DNSOptions, "dns-opt", nil, "")
	flags.BoolVar(&d.Init, "init", false, "")
	flags.StringP("host", "H", "", "") // its value would be read as further options
	if err := flags.Parse(args); err != nil {
		return d, fmt.Errorf("read the arguments of Docker's daemon: %w", err)
	}

	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return d, fmt.Errorf("read the configuration of Docker's daemon: %w", err)
	}
	text = bytes.TrimSpace(bytes.TrimPrefix(text, []byte("\ufeff")))
	if len(text) == 0 {
		return d, nil
	}
	if err := json.Unmarshal(text, &d); err != nil {
		return d, fmt.Errorf("read %s: %w", file, err)
	}
	return d, nil
}
