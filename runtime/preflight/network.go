package preflight

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/network"
)

// inScratchNetwork runs probe on a thread in a new network namespace. Afterwards, the kernel
// deletes the namespace and everything that probe created in it.
func inScratchNetwork(probe func()) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		home, err := netns.Get()
		if err != nil {
			runtime.UnlockOSThread()
			done <- err
			return
		}
		defer func() { _ = home.Close() }()
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			runtime.UnlockOSThread()
			done <- err
			return
		}
		probe()
		if netns.Set(home) == nil { // Otherwise the thread exits with this goroutine.
			runtime.UnlockOSThread()
		}
		done <- nil
	}()
	return <-done
}

func checkNetwork() []Finding {
	var modules []string
	err := inScratchNetwork(func() {
		veth := netlink.NewVeth(netlink.LinkAttrs{Name: "probe0"})
		veth.PeerName = "probe1"
		if lacksLink(veth) {
			modules = append(modules, "veth")
		}
		modules = append(modules, missingNftModules(nftProbes())...)
	})
	switch {
	case isAny(err, unix.EPERM):
		return []Finding{{
			Name:    Privileges,
			Problem: "the agent is not permitted to create network namespaces",
			Fix:     "run the agent as root with all capabilities; if it runs in a container, start the container with --privileged",
		}}
	case isAny(err, unix.ENOSPC):
		return []Finding{{
			Name:    "NetworkNamespaces",
			Problem: "the limit user.max_net_namespaces has been reached",
			Fix:     `run "sysctl -w user.max_net_namespaces=15000" and set it in /etc/sysctl.d`,
		}}
	case isAny(err, unix.EINVAL):
		return []Finding{{Name: "NetworkNamespaces", Problem: "the kernel has no network namespaces", Fix: "install a kernel with CONFIG_NET_NS and reboot"}}
	case len(modules) > 0:
		return []Finding{{
			Name:    "NetworkModules",
			Problem: "the kernel lacks modules that the Pod network needs: " + strings.Join(modules, ", "),
			Fix:     modprobe(modules...),
		}}
	}
	return nil
}

func checkVXLAN() []Finding {
	var missing bool
	err := inScratchNetwork(func() {
		missing = lacksLink(&netlink.Vxlan{LinkAttrs: netlink.LinkAttrs{Name: "probe0"}, VxlanId: 1})
	})
	if err != nil || !missing {
		return nil
	}
	return []Finding{{
		Name:    "VXLAN",
		Problem: "the kernel has no VXLAN, so Pods cannot reach other nodes through a tunnel",
		Fix:     modprobe("vxlan") + "; then restart the agent",
	}}
}

// lacksLink reports whether the kernel lacks support for the link's type.
func lacksLink(link netlink.Link) bool { return isAny(netlink.LinkAdd(link), unix.EOPNOTSUPP) }

// An nftProbe adds a chain or a rule that needs a kernel module.
type nftProbe struct {
	module string
	add    func(*nftables.Conn, *nftables.Table)
}

func ruleProbe(module string, exprs ...expr.Any) nftProbe {
	return nftProbe{module, func(c *nftables.Conn, table *nftables.Table) {
		chain := c.AddChain(&nftables.Chain{Table: table, Name: module})
		c.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: exprs})
	}}
}

// nftProbes returns probes for the kernel modules that the rules of runtime/loadbalancer always
// need.
func nftProbes() []nftProbe {
	load := &expr.Immediate{Register: 1, Data: make([]byte, 4)}
	return []nftProbe{
		{"nft_chain_nat", func(c *nftables.Conn, table *nftables.Table) {
			c.AddChain(&nftables.Chain{
				Table: table, Name: "nat", Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookPrerouting, Priority: nftables.ChainPriorityNATDest,
			})
		}},
		ruleProbe("nft_ct", &expr.Ct{Key: expr.CtKeySTATE, Register: 1}),
		ruleProbe("nft_nat", load, &expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1}),
		ruleProbe("nft_masq", &expr.Masq{}),
		ruleProbe("nft_reject_ipv4", &expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: 3}),
		ruleProbe("nft_fib_ipv4", &expr.Fib{Register: 1, ResultADDRTYPE: true, FlagDADDR: true}),
		ruleProbe("nft_numgen", &expr.Numgen{Register: 1, Modulus: 2, Type: unix.NFT_NG_RANDOM}),
		ruleProbe("nft_hash", load, &expr.Hash{SourceRegister: 1, DestRegister: 1, Length: 4, Modulus: 2, Type: expr.HashTypeJenkins}),
		ruleProbe("nft_connlimit", &expr.Connlimit{Count: 1}),
	}
}

// missingNftModules runs the probes and returns the names of the modules that the kernel lacks.
func missingNftModules(probes []nftProbe) []string {
	if !nftUnsupported(tryNft(probes...)) { // the usual case takes one transaction
		return nil
	}
	if nftUnsupported(tryNft()) {
		return []string{"nf_tables"}
	}
	var missing []string
	for _, p := range probes {
		if nftUnsupported(tryNft(p)) {
			missing = append(missing, p.module)
		}
	}
	return missing
}

func nftUnsupported(err error) bool {
	return isAny(err, unix.ENOENT, unix.EOPNOTSUPP, unix.EPROTONOSUPPORT, unix.EAFNOSUPPORT)
}

func tryNft(probes ...nftProbe) error {
	c, err := nftables.New()
	if err != nil {
		return err
	}
	table := c.AddTable(&nftables.Table{Name: "preflight", Family: nftables.TableFamilyIPv4})
	for _, p := range probes {
		p.add(c, table)
	}
	return c.Flush()
}

// Listen checks that the agent can listen on addr with TCP and UDP. It must not be called while an
// agent is running.
func Listen(addr netip.AddrPort) []Finding {
	protocol := uint8(unix.IPPROTO_TCP)
	name := "TCP"
	stream, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(addr))
	if err == nil {
		_ = stream.Close()
		protocol = unix.IPPROTO_UDP
		name = "UDP"
		var packets *net.UDPConn
		if packets, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(addr)); err == nil {
			_ = packets.Close()
		}
	}
	switch {
	case errors.Is(err, unix.EADDRINUSE):
		owner, _ := network.Listener(protocol, addr) // only improves the message
		if owner == "" {
			owner = "another program"
		}
		return []Finding{{
			Name:    "Port",
			Problem: fmt.Sprintf("%s port %d is in use by %s", name, addr.Port(), owner),
			Fix:     fmt.Sprintf(`stop that program ("ss -tulpn sport = :%d" shows it), or choose another port with --listen (SKEIN_LISTEN)`, addr.Port()),
		}}
	case errors.Is(err, unix.EADDRNOTAVAIL):
		return []Finding{{
			Name:    "ListenAddress",
			Problem: fmt.Sprintf("cannot listen on %s: no interface has this address", addr.Addr()),
			Fix:     fmt.Sprintf(`use "--listen 0.0.0.0:%d"; behind NAT, pass the public address to --advertise`, addr.Port()),
		}}
	}
	return nil
}
