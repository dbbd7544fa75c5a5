//go:build lab

package labtest

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"
)

// A database stores a shop's numbered orders, and ten accounts whose sum is zero.
type database struct {
	archive, image, script string
	// order is a transaction that adds an order, moves money and returns the order's number. Its
	// arguments are the order's text, two accounts and an amount.
	order string
	// dump returns the sum of the accounts, and then NUMBER:TEXT for each order.
	dump  string
	greet func(*session) error
	query func(s *session, text string) (string, error)
}

const (
	shopAddress = "127.0.0.1:5432"
	sqlSchema   = `create table if not exists orders (n int primary key, body text); ` +
		`create table if not exists counter as select 0 as n; ` +
		`create table if not exists accounts as with recursive a(id) as (select 0 union all select id+1 from a where id<9) select id, 0 as balance from a`
	sqlOrder = `update counter set n=n+1; update accounts set balance=balance-%[4]d where id=%[2]d; insert into orders select n, '%[1]s' from counter; ` +
		`update accounts set balance=balance+%[4]d where id=%[3]d; select n from counter`
)

var (
	postgres = database{
		archive: "postgres.tar", image: "postgres:15", order: sqlOrder, greet: greetPostgres, query: queryPostgres,
		dump: `select (select sum(balance) from accounts) || ' ' || string_agg(n || ':' || body, ' ') from orders`,
		// initdb refuses a directory that contains lost+found.
		script: `export PGDATA=/data
test -e /data/PG_VERSION || { initdb --data-checksums --wal-segsize=1 && echo "` + sqlSchema + `" | postgres --single postgres; }
exec postgres -k /tmp -c min_wal_size=4MB -c max_wal_size=4MB -c recovery_init_sync_method=syncfs`,
	}
	sqlite = database{
		archive: "python.tar", image: "python:3.11", order: sqlOrder, query: queryLine,
		dump: `select (select sum(balance) from accounts) || ' ' || group_concat(n || ':' || body, ' ') from orders`,
		script: `exec python3 -c '
import socketserver, sqlite3, sys
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        db = sqlite3.connect("/data/shop.db", isolation_level=None, timeout=60)
        db.executescript("pragma journal_mode=wal; pragma synchronous=full;" + sys.argv[1])
        assert db.execute("pragma integrity_check").fetchone() == ("ok",)
        for line in self.rfile:
            db.execute("begin immediate")
            rows = [db.execute(s).fetchall() for s in line.decode().split(";")]
            db.execute("commit")
            self.wfile.write(f"{rows[-1][0][0]}\n".encode())
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer(("127.0.0.1", 5432), Handler).serve_forever()
' "` + sqlSchema + `"`,
	}
	redis = database{
		archive: "redis.tar", image: "redis:7", query: queryLine,
		order: `EVAL "redis.call('hincrby','accounts',%[2]d,-%[4]d) redis.call('hincrby','accounts',%[3]d,%[4]d) return {ok=''..redis.call('rpush','orders','%[1]s')}" 0`,
		dump: `EVAL "local sum, all = 0, redis.call('lrange','orders',0,-1) for _, b in ipairs(redis.call('hvals','accounts')) do sum = sum+b end ` +
			`for n, body in ipairs(all) do all[n] = n..':'..body end return {ok=sum..' '..table.concat(all,' ')}" 0`,
		script: `exec redis-server --bind 127.0.0.1 --port 5432 --dir /data --appendonly yes --appendfsync always --save ''`,
	}
)

// The Pod uses its node's network. A client on each node can therefore reach a Pod that the rest
// of the cluster has given up.
const shopDeployment = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 5
      volumes: [{name: data, persistentVolumeClaim: {claimName: shop}}]
      initContainers:
      - name: owner
        image: %[1]s
        command: [sh, -ec, 'date +%%s%%N; chown nobody /data; chmod 700 /data']
        securityContext: {runAsUser: 0}
        volumeMounts: [{name: data, mountPath: /data}]
      containers:
      - name: db
        image: %[1]s
        command: [sh, -ec, %[2]q]
        securityContext: {runAsUser: 65534}
        volumeMounts: [{name: data, mountPath: /data}]
`

type session struct {
	net.Conn
	r *bufio.Reader
}

// queryLine sends a line and reads a line. Redis starts a result with + and an error with -.
func queryLine(s *session, text string) (string, error) {
	if _, err := io.WriteString(s, text+"\r\n"); err != nil {
		return "", err
	}
	line, err := s.r.ReadString('\n')
	if strings.HasPrefix(line, "-") {
		return "", errors.New(line)
	}
	return strings.TrimSpace(strings.TrimPrefix(line, "+")), err
}

func greetPostgres(s *session) error {
	_, err := exchangePostgres(s, "", "\x00\x03\x00\x00user\x00nobody\x00database\x00postgres\x00\x00")
	return err
}

func queryPostgres(s *session, text string) (string, error) {
	return exchangePostgres(s, "Q", text+"\x00")
}

// exchangePostgres sends a message. It returns the only column of the last row, once the server is
// ready for the next query.
func exchangePostgres(s *session, kind, body string) (value string, err error) {
	if _, err := s.Write(append(binary.BigEndian.AppendUint32([]byte(kind), uint32(len(body)+4)), body...)); err != nil {
		return "", err
	}
	for {
		var head [5]byte
		if _, err := io.ReadFull(s.r, head[:]); err != nil {
			return "", err
		}
		message := make([]byte, binary.BigEndian.Uint32(head[1:])-4)
		if _, err := io.ReadFull(s.r, message); err != nil {
			return "", err
		}
		switch head[0] {
		case 'D':
			value = string(message[6:])
		case 'E':
			return "", fmt.Errorf("%q", message)
		case 'Z':
			return value, nil
		}
	}
}

// A webShop is a database on a mirrored volume, with a client on each node that places orders.
type webShop struct {
	mirrored
	db database

	mu       sync.Mutex
	paused   bool
	orders   []order // those that were acknowledged
	failures int     // of orders on an established connection
	lastErr  error
}

type order struct {
	number      int
	body, node  string
	sent, acked time.Time
}

// openShop opens a shop on a reserved volume.
func (l *lab) openShop(db database) *webShop {
	l.Helper()
	return l.openShopWithClaim(db, mirroredClaim)
}

// A claimManifest returns a claim with a name and a size.
type claimManifest func(claim, size string) string

func (l *lab) openShopWithClaim(db database, claim claimManifest) *webShop {
	l.Helper()
	l.awaitCluster()
	l.skein("image", "import", filepath.Join(cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images"), db.archive))
	l.apply(claim("shop", "96Mi")+fmt.Sprintf(shopDeployment, db.image, db.script), "--timeout", "5m")
	s := &webShop{mirrored: l.mirrored("shop"), db: db}
	var clients sync.WaitGroup
	l.Cleanup(clients.Wait)
	for _, node := range threeNodes {
		clients.Go(func() {
			for ctx := l.Context(); ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
				s.placeOrders(ctx, node)
			}
		})
	}
	s.awaitOrders()
	return s
}

func (s *webShop) connect(ctx context.Context, node string) (*session, error) {
	conn, err := s.onHost(node).Dial(ctx, "tcp", shopAddress)
	if err != nil {
		return nil, err
	}
	c := &session{conn, bufio.NewReader(conn)}
	conn.SetDeadline(time.Now().Add(mirrorTimeout))
	if s.db.greet != nil {
		if err := s.db.greet(c); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
	}
	return c, nil
}

// placeOrders places up to 50 orders a second on one connection, until that fails.
func (s *webShop) placeOrders(ctx context.Context, node string) {
	c, err := s.connect(ctx, node)
	if err != nil {
		return
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	for ; err == nil && ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
		s.mu.Lock()
		paused := s.paused
		s.mu.Unlock()
		if paused {
			continue
		}
		o := order{body: strconv.FormatUint(rand.Uint64(), 36), node: node, sent: time.Now()}
		c.SetDeadline(o.sent.Add(mirrorTimeout))
		var answer string
		if answer, err = s.db.query(c, fmt.Sprintf(s.db.order, o.body, rand.N(10), rand.N(10), 1+rand.N(100))); err == nil {
			o.number, err = strconv.Atoi(answer)
		}
		s.mu.Lock()
		o.acked = time.Now()
		if err == nil {
			s.orders = append(s.orders, o)
		} else {
			s.failures++
			s.lastErr = err
		}
		s.mu.Unlock()
	}
}

// awaitOrders waits until ten orders are acknowledged that were sent from now on. It returns the
// first of them.
func (s *webShop) awaitOrders() (first order) {
	s.Helper()
	start := time.Now()
	s.await(mirrorTimeout, "orders to be acknowledged", func() string {
		s.mu.Lock()
		defer s.mu.Unlock()
		count := 0
		for i := len(s.orders) - 1; i >= 0 && s.orders[i].acked.After(start); i-- {
			if s.orders[i].sent.After(start) {
				first = s.orders[i]
				count++
			}
		}
		if count < 10 {
			return fmt.Sprintf("got %d; the last error is %v", count, s.lastErr)
		}
		return ""
	})
	return first
}

// verify checks that the database has every acknowledged order under its number, and that the sum
// of the accounts is zero.
func (s *webShop) verify() {
	s.Helper()
	var (
		acked  []order
		fields []string
	)
	s.await(mirrorTimeout, "the database to be readable", func() string {
		s.mu.Lock()
		acked = s.orders
		s.mu.Unlock()
		c, err := s.connect(s.Context(), acked[len(acked)-1].node)
		if err != nil {
			return err.Error()
		}
		defer c.Close()
		dump, err := s.db.query(c, s.db.dump)
		fields = strings.Fields(dump)
		if err != nil || len(fields) == 0 {
			return fmt.Sprintf("got %q, %v", dump, err)
		}
		return ""
	})
	if fields[0] != "0" {
		s.Fatalf("the sum of the accounts is %s, want 0", fields[0])
	}
	stored := map[string]bool{}
	for _, f := range fields[1:] {
		stored[f] = true
	}
	for _, o := range acked {
		if !stored[fmt.Sprintf("%d:%s", o.number, o.body)] {
			s.Fatalf("order %d is lost; node %s acknowledged it at %s", o.number, o.node, o.acked.Format(time.StampMilli))
		}
	}
}

// settle waits until the shop has recovered from a fault, and verifies it.
func (s *webShop) settle() (primary, secondary string) {
	s.Helper()
	s.awaitCluster()
	s.awaitOrders()
	s.verify()
	return s.awaitInSync()
}

// checkCopies pauses the clients while it checks the images.
func (s *webShop) checkCopies() {
	s.Helper()
	pause := func(paused bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.paused = paused
	}
	pause(true)
	defer pause(false)
	s.mirrored.checkCopies()
}
