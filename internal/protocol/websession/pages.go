package websession

import (
	"fmt"
	"net/http"
)

// A page is a message from the Gate itself. Its fields are constant HTML.
type page struct{ title, body string }

const signInAgain = `<p>To sign in, run this command:</p><pre>skein open</pre>`

var (
	pageSignIn = page{"Sign in", `<p id="waiting">Signing in…</p><noscript><p>The dashboard needs JavaScript.</p></noscript>` +
		`<div id="failed" role="alert" hidden><p id="reason"></p>` + signInAgain + `</div><script src="` + PathBrowser + `signin.js"></script>`}
	pageSignedOut   = page{"You are signed out", signInAgain}
	pageEnded       = page{"Your session has ended", `<p>The session or its token has expired, the token was revoked, or the agent has restarted.</p>` + signInAgain}
	pageCrossOrigin = page{"Request refused", `<p>The request came from another site.</p>`}
	pageNoVoter     = page{"No voter is reachable", `<p>This page reloads until the node reaches a voter. To see which nodes are down, run this command:</p><pre>skein status</pre>`}
	pageUnreachable = page{"The node is not responding", `<p>This page reloads until the node is back. To use another node, run this command:</p>` +
		`<pre>skein open --server https://HOST:7373</pre>`}
)

const pageLayout = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>%[1]s · skein</title>
<link rel="icon" href="data:,">
<link rel="stylesheet" href="` + PathBrowser + `page.css">
<main><p class="brand">skein</p><h1>%[1]s</h1>%[2]s</main>
</html>
`

func writePage(w http.ResponseWriter, status int, p page) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, pageLayout, p.title, p.body) // the browser may have disconnected
}
