package agent

import (
	"github.com/skein-dev/skein/agent/leader/dnsrecords"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/network/dnsprovider/providers"
)

func (a *Agent) dnsConfig() dnsrecords.Config {
	return dnsrecords.Config{ClusterID: a.id.ClusterID(), Open: func(cfg dnsprovider.Config) (dnsprovider.Provider, error) {
		cfg.Dial = a.cfg.Host.DialOutward
		return providers.New(cfg)
	}}
}
