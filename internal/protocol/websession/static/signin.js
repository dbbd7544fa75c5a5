// Exchanges the ticket in the fragment for a session.
async function signIn() {
  const ticket = location.hash.slice(1);
  history.replaceState(null, "", location.pathname);
  let reason = "This link has expired or was already used.";
  try {
    const response = await fetch("signin", { method: "POST", body: ticket });
    if (response.ok) {
      location.replace(await response.text());
      return;
    }
  } catch {
    reason = "The server is not responding.";
  }
  document.getElementById("reason").textContent = reason;
  document.getElementById("waiting").hidden = true;
  document.getElementById("failed").hidden = false;
}

addEventListener("hashchange", signIn);
signIn();
