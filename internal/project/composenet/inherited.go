package composenet

import (
	"maps"
	"slices"
)

// Inherited holds the settings that Docker's daemon gave to the containers of a service. Each applies while
// the file does not have the key for it.
type Inherited struct {
	// Hostnames has the host name of each replica. Programs such as RabbitMQ name their data after it.
	Hostnames []string `json:"hostnames,omitempty"`

	LogDriver string `json:"logDriver,omitempty"` // journald or none
	LogTag    string `json:"logTag,omitempty"`

	Ulimits         map[string]Ulimit `json:"ulimits,omitempty"`
	ShmBytes        int64             `json:"shmBytes,omitempty"`
	NoNewPrivileges bool              `json:"noNewPrivileges,omitempty"`
	Init            bool              `json:"init,omitempty"`

	DNS        []string `json:"dns,omitempty"`
	DNSSearch  []string `json:"dnsSearch,omitempty"`
	DNSOptions []string `json:"dnsOptions,omitempty"`

	// FileModes means that the files of secrets and configs keep their owner and mode, as in a bind mount.
	FileModes bool `json:"fileModes,omitempty"`

	// SlaveMounts has the targets of the bind mounts that receive the host's later mounts. Docker chooses
	// that for a path that contains its own directory.
	SlaveMounts []string `json:"slaveMounts,omitempty"`
}

// A Ulimit is a limit on a resource of each process. -1 means unlimited.
type Ulimit struct {
	Soft int64 `json:"soft"`
	Hard int64 `json:"hard"`
}

// Clone returns a deep copy.
func (i Inherited) Clone() Inherited {
	i.Hostnames = slices.Clone(i.Hostnames)
	i.Ulimits = maps.Clone(i.Ulimits)
	i.DNS = slices.Clone(i.DNS)
	i.DNSSearch = slices.Clone(i.DNSSearch)
	i.DNSOptions = slices.Clone(i.DNSOptions)
	i.SlaveMounts = slices.Clone(i.SlaveMounts)
	return i
}
