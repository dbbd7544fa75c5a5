//go:build kernel

package packetfilter

import (
	"net"
	"net/netip"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// The packet of the tests goes from one address of lo to another.
var packet = Packet{In: "lo", From: netip.MustParsePrefix("127.0.0.2/32"), To: netip.MustParsePrefix("127.0.0.1/32"), Protocol: "udp", Port: 7373}

// isolate moves the test to an empty network namespace.
func isolate(t *testing.T) {
	t.Helper()
	t.Parallel()
	runtime.LockOSThread() // never unlocked: the thread exits with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	run(t, "ip link set lo up")
}

func run(t *testing.T, script string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Env = append(cmd.Environ(), "XTABLES_LOCKFILE="+t.TempDir()+"/lock")
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, &stderr)
	}
	return string(out)
}

// arrives reports whether the kernel delivers the packet.
func arrives(t *testing.T) bool {
	t.Helper()
	to := net.UDPAddrFromAddrPort(netip.AddrPortFrom(packet.To.Addr(), packet.Port))
	server, err := net.ListenUDP("udp4", to)
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	client, err := net.DialUDP("udp4", &net.UDPAddr{IP: packet.From.Addr().AsSlice()}, to)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	client.Write([]byte("x"))
	server.SetReadDeadline(time.Now().Add(time.Second))
	_, err = server.Read(make([]byte, 1))
	return err == nil
}

type traceTest struct {
	rules string
	want  Verdict
	named bool // the result of HasRuleFor
}

// check compares the trace with the table, and both with the kernel.
func (tt traceTest) check(t *testing.T, input Filter) {
	t.Helper()
	if got := input.Trace(packet); got != tt.want {
		t.Errorf("Trace() = %d, want %d", got, tt.want)
	}
	if got := input.HasRuleFor(packet); got != tt.named {
		t.Errorf("HasRuleFor() = %t, want %t", got, tt.named)
	}
	if got := arrives(t); tt.want != Unsure && got != (tt.want == Passes) {
		t.Errorf("the kernel delivers the packet: %t, but the verdict is %d", got, tt.want)
	}
}

func TestIPTablesAgreesWithKernel(t *testing.T) {
	const onlySSH = `-A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT; -A INPUT -p icmp -j ACCEPT; -A INPUT -p udp --sport 123 --dport 123 -j ACCEPT;` +
		`-A INPUT -p tcp -m state --state NEW --dport 22 -j ACCEPT; -A INPUT -j REJECT --reject-with icmp-host-prohibited;`
	for name, tt := range map[string]traceTest{
		"no rules":        {rules: "-P INPUT ACCEPT", want: Passes},
		"only SSH":        {rules: onlySSH, want: Blocked},
		"allowed late":    {onlySSH + "-A INPUT -p udp --dport 7373 -j ACCEPT", Blocked, true},
		"allowed early":   {onlySSH + `-I INPUT -p udp -m multiport --dports 1:9,7373 -m comment --comment "a -j DROP" -j ACCEPT`, Passes, true},
		"other protocol":  {rules: onlySSH + "-I INPUT -p tcp --dport 7373 -j ACCEPT", want: Blocked},
		"other source":    {onlySSH + "-I INPUT -s 127.0.0.3 -p udp --dport 7373 -j ACCEPT", Blocked, true},
		"network":         {rules: onlySSH + "-I INPUT -s 127.0.0.0/24 -p udp --dport 7000:8000 -j ACCEPT", want: Passes},
		"interface":       {rules: onlySSH + "-I INPUT -i l+ -j ACCEPT", want: Passes},
		"negation":        {rules: "-A INPUT ! -s 127.0.0.3 -j DROP", want: Blocked},
		"return":          {rules: "-N a; -A a -m addrtype --dst-type LOCAL -j RETURN; -A a -j DROP; -A INPUT -j a", want: Passes},
		"goto":            {rules: "-P INPUT DROP; -N a; -A INPUT -g a; -A INPUT -j ACCEPT", want: Blocked},
		"unknown drop":    {rules: "-A INPUT -m mark --mark 1 -j DROP", want: Passes},
		"unknown accept":  {rules: onlySSH + "-I INPUT -m mark --mark 1 -j ACCEPT", want: Unsure},
		"another chain's": {rules: "-A FORWARD -p udp --dport 7373 -j DROP", want: Passes},
	} {
		for _, program := range []string{"iptables", "iptables-legacy"} {
			t.Run(program+"/"+name, func(t *testing.T) {
				isolate(t)
				for command := range strings.SplitSeq(strings.TrimSuffix(tt.rules, ";"), ";") {
					run(t, program+" "+command)
				}

				tt.check(t, ParseIPTables(program, strings.Split(run(t, program+"-save"), "\n"))[0])
			})
		}
	}
}

func TestNFTablesAgreesWithKernel(t *testing.T) {
	for name, tt := range map[string]traceTest{
		"only SSH":       {rules: "ct state established,related accept; icmp type echo-request accept; ip6 saddr ::1 accept; tcp dport 22 accept", want: Blocked},
		"port":           {"udp dport { 1-9, 7373 } ct state { new, untracked } counter accept", Passes, true},
		"both protocols": {"meta l4proto { tcp, udp } th dport 7373 accept", Passes, true},
		"other protocol": {rules: "tcp dport != 22 accept", want: Blocked},
		"other source":   {"ip saddr 127.0.0.3 udp dport 7373 accept", Blocked, true},
		"named set":      {rules: "ip saddr @nodes accept", want: Passes},
		"negation":       {rules: "ip saddr != @nodes accept", want: Blocked},
		"address range":  {rules: "ip saddr 127.0.0.2-127.0.0.9 accept", want: Passes},
		"interface":      {rules: "iif lo accept", want: Passes},
		"reject":         {rules: `iifname "l*" reject; accept`, want: Blocked},
		"verdict map":    {rules: "ct state vmap { established : accept, invalid : drop }; iifname vmap { eth0 : accept, lo : jump empty }", want: Blocked},
		"map accepts":    {"udp dport vmap { 7373 : accept }", Passes, true},
		"jump":           {rules: "jump empty; accept", want: Passes},
		"goto":           {rules: "goto empty; accept", want: Blocked},
		"unknown drop":   {rules: "meta mark 1 drop; accept", want: Passes},
		"unknown accept": {rules: "ip saddr . udp dport { 127.0.0.2 . 7373 } accept", want: Unsure},
	} {
		t.Run(name, func(t *testing.T) {
			isolate(t)
			run(t, `nft -f - <<-'END'
				table inet filter {
					set nodes { type ipv4_addr; flags interval; elements = { 127.0.0.0/30, 192.0.2.1 }; }
					chain empty { }
					chain input { type filter hook input priority 0; policy drop; `+tt.rules+`; }
				}
				END`)

			filters, err := ParseNFTables(run(t, "nft --json list table inet filter"))
			if err != nil || len(filters) != 1 {
				t.Fatalf("ParseNFTables() = %v, %v, want one filter", filters, err)
			}
			tt.check(t, filters[0])
		})
	}
}
