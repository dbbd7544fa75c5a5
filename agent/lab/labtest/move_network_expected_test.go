//go:build lab && hosts

package labtest

// restrictedPort is open only to the LAN, through a rule in DOCKER-USER.
const restrictedPort = ":8003"

// withEgress lists the services that have a network without --internal.
const withEgress = "proxy web api db blog admin vpn torrent"

// dockerTable lists the cells that answer in Docker. All others are closed. The targets are:
//
//	h1:8000, [h1]:8000   a port at the server's IPv4 and IPv6 address
//	db                   the name of a service, with a port that is not published
//	db@vault             the same port at the address that Docker has given the service on a network
//	neighbor, visitor    a server on that machine
var dockerTable = []row{
	// Ports on all addresses. docker-proxy serves the containers, IPv6 and loopback.
	{"neighbor", "h1:8000 h1:8001 h1:8003 h1:8006", "neighbor"},
	{"visitor", "h1:8000 h1:8001 h1:8006", "visitor"},
	{"h1", "h1:8000 h1:8001 h1:8003 h1:8006", "server"},
	{withEgress, "h1:8000", "gateway of edge"},
	{withEgress, "h1:8001", "gateway of shop_default"},
	{withEgress, "h1:8003", "gateway of blog_default"},
	{withEgress, "h1:8006", "gateway of blog_media"},

	// IPv6 passes no rule in DOCKER-USER. The port on 0.0.0.0 has no IPv6.
	{"h1 neighbor visitor", "[h1]:8000", "gateway of edge"},
	{"h1 neighbor visitor", "[h1]:8003", "gateway of blog_default"},
	{"h1 neighbor visitor", "[h1]:8006", "gateway of blog_media"},

	// Loopback.
	{"h1", "127.0.0.1:8000 [::1]:8000", "gateway of edge"},
	{"h1", "127.0.0.1:8001 127.0.0.1:8002", "gateway of shop_default"},
	{"h1", "127.0.0.1:8003 [::1]:8003", "gateway of blog_default"},
	{"h1", "127.0.0.1:8005", "gateway of quiet"},
	{"h1", "127.0.0.1:8006 [::1]:8006", "gateway of blog_media"},

	// Services that share a network.
	{"proxy", "web", "fixed address"},
	{"web", "proxy proxy@edge", "subnet of edge"},
	{"web db", "api api@shop_default", "subnet of shop_default"},
	{"web api", "db db@shop_default", "subnet of shop_default"},
	{"api db", "web", "subnet of shop_default"},
	{"ledger", "db db@vault", "subnet of vault"},
	{"db", "ledger ledger@vault", "subnet of vault"},
	{"torrent", "vpn vpn@blog_media", "subnet of blog_media"},
	{"vpn", "vpn:7100", "subnet of blog_media"},

	// The host reaches every container.
	{"h1", "proxy@edge", "gateway of edge"},
	{"h1", "api@shop_default db@shop_default", "gateway of shop_default"},
	{"h1", "db@vault ledger@vault", "gateway of vault"},
	{"h1", "blog@blog_default", "gateway of blog_default"},
	{"h1", "admin@quiet", "gateway of quiet"},
	{"h1", "vpn@blog_media", "gateway of blog_media"},

	// Before version 28, Docker lets a neighbor route to any published port, even to one on 127.0.0.1.
	{"neighbor", "db@shop_default:7000", "neighbor"},

	// The host's program, and other machines.
	{"api", "host.docker.internal", "subnet of shop_default"},
	{"proxy", "gateway@edge h1:7002", "fixed address"},
	{"blog", "h1:7002", "subnet of blog_default"},
	{"web", "gateway@edge", "subnet of edge"},
	{withEgress, "neighbor visitor", "server"},
}

// differences lists the cells that skein changes on purpose. One more difference has no cell: the replicas
// of a service have one address toward other services, because each address in a subnet belongs to a
// service. expectClusterTable checks that.
var differences = []row{
	// A visitor must not pass for a client on the LAN, as it does behind docker-proxy.
	{"visitor", "[h1]:8000 [h1]:8003 [h1]:8006", "stand-in"},

	// Other machines reach only the ports of nodes.
	{"neighbor", "db@shop_default:7000", closed},

	// A container's own interface has a Pod address, because the nodes route only those between them. Its
	// own name leads there.
	{"torrent", "vpn", "cluster address"},
	{"vpn", "vpn:7100", "cluster address"},

	// No proxy hides a client that shares a network with its target. It keeps its address in that subnet.
	{"proxy", "h1:8000", "fixed address"},
	{"web", "h1:8000", "subnet of edge"},
	{"api db web", "h1:8001", "subnet of shop_default"},
	{"blog", "h1:8003", "subnet of blog_default"},
	{"torrent vpn", "h1:8006", "subnet of blog_media"},

	// The host has one address toward a service, whichever of its addresses it connects to: that of hostSeenAs.
	{"h1", "db@vault", hostSeenAs["db"]},
}

// hostSeenAs has the address with which each service sees the host in skein: the gateway of its first
// network.
var hostSeenAs = map[string]string{
	"proxy":  "gateway of edge",
	"web":    "gateway of shop_default",
	"api":    "gateway of shop_default",
	"db":     "gateway of shop_default",
	"ledger": "gateway of vault",
	"blog":   "gateway of blog_default",
	"vpn":    "gateway of blog_media",
	"admin":  "gateway of quiet",
}

// differencesDuringMove lists the cells between a group of projects that has moved and one that has not.
var differencesDuringMove = []row{
	// To Docker, the port of a moved project is outside the host, so it masquerades its containers.
	{"proxy web api db", "h1:8003 h1:8006", "server"},
}

// differencesElsewhere lists the further changes once proxy, web, db and ledger have left h1.
var differencesElsewhere = []row{
	// A gateway's address exists only on the original node, where the host's programs are.
	{"proxy web", "gateway@edge", closed},

	// On another node, a service reaches the host's programs as any other machine does.
	{"proxy", "h1:7002", "server"},

	// The host is now another node, and appears as the gateway at every address.
	{"h1", "h1:8000", "gateway of edge"},

	// A port on 127.0.0.1 opens only on the node of its service.
	{"h1", "127.0.0.1:8002", closed},

	// The owner's rule admits only the LAN, and the other servers have public addresses.
	{"proxy web db", "h1:8003", closed},
}
