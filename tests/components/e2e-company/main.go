// Command company serves OIDC and a registry on a port of the loopback, with a private CA.
// The registry has one image, with the program that the argument names.
// The command logs a user in, and prints the port, the CA and the user's token as JSON.
package main

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"path"
	"time"

	"github.com/zitadel/oidc/v3/example/server/exampleop"
	"github.com/zitadel/oidc/v3/example/server/storage"
	"golang.org/x/oauth2"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ca, certificate := certificates("login.corp.example", "registry.example")
	listener := must(tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{certificate}}))
	port := listener.Addr().(*net.TCPAddr).Port
	issuer := fmt.Sprintf("https://login.corp.example:%d", port)
	client := oauth2.Config{
		ClientID: "kubernetes", ClientSecret: rand.Text(), RedirectURL: issuer + "/done", Scopes: []string{"openid"},
		Endpoint: oauth2.Endpoint{AuthURL: issuer + "/auth", TokenURL: issuer + "/oauth/token"},
	}
	storage.RegisterClients(storage.WebClient(client.ClientID, client.ClientSecret, client.RedirectURL))
	users := storage.NewUserStore(issuer)
	http.Handle("/", exampleop.SetupServer(issuer, storage.NewStorage(users), slog.New(slog.DiscardHandler), false))
	http.Handle("/v2/", registry(must(os.ReadFile(os.Args[1]))))
	go func() { log.Fatal(http.Serve(listener, nil)) }()

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	browser := &http.Client{Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots},
		Dial:            func(_, _ string) (net.Conn, error) { return net.Dial("tcp", listener.Addr().String()) },
	}}
	token := logIn(browser, client, users.GetUserByID("id1"))
	fmt.Printf("%s\n", must(json.Marshal(map[string]any{"port": port, "ca": string(ca), "token": token})))
	select {}
}

// logIn follows the authorization code flow, and returns the ID token.
func logIn(browser *http.Client, client oauth2.Config, user *storage.User) any {
	form := must(browser.Get(client.AuthCodeURL("state"))).Request.URL
	fields := url.Values{"id": form.Query()["authRequestID"], "username": {user.Username}, "password": {user.Password}}
	code := must(browser.PostForm(form.String(), fields)).Request.URL.Query().Get("code")
	return must(client.Exchange(context.WithValue(context.Background(), oauth2.HTTPClient, browser), code)).Extra("id_token")
}

func certificates(names ...string) ([]byte, tls.Certificate) {
	_, caKey, _ := ed25519.GenerateKey(nil)
	_, key, _ := ed25519.GenerateKey(nil)
	from, to := time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour)
	ca := &x509.Certificate{Subject: pkix.Name{CommonName: "company"}, NotBefore: from, NotAfter: to, IsCA: true, BasicConstraintsValid: true}
	leaf := &x509.Certificate{DNSNames: names, NotBefore: from, NotAfter: to}
	root := must(x509.CreateCertificate(rand.Reader, ca, ca, caKey.Public(), caKey))
	issued := must(x509.CreateCertificate(rand.Reader, leaf, ca, key.Public(), caKey))
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root}), tls.Certificate{Certificate: [][]byte{issued}, PrivateKey: key}
}

func registry(program []byte) http.HandlerFunc {
	const kind = "application/vnd.oci.image."
	blobs := map[string][]byte{}
	add := func(mediaType string, blob []byte) string {
		digest := fmt.Sprintf("sha256:%x", sha256.Sum256(blob))
		blobs[digest] = blob
		return fmt.Sprintf(`{"mediaType":%q,"digest":%q,"size":%d}`, kind+mediaType, digest, len(blob))
	}
	var layer bytes.Buffer
	archive := tar.NewWriter(&layer)
	must(0, archive.WriteHeader(&tar.Header{Name: "program", Mode: 0o755, Size: int64(len(program))}))
	must(archive.Write(program))
	must(0, archive.Close())
	config := fmt.Appendf(nil, `{"architecture":"amd64","os":"linux","config":{"Cmd":["/program"]},
		"rootfs":{"type":"layers","diff_ids":["sha256:%x"]}}`, sha256.Sum256(layer.Bytes()))
	manifest := fmt.Appendf(nil, `{"schemaVersion":2,"config":%s,"layers":[%s]}`, add("config.v1+json", config), add("layer.v1.tar", layer.Bytes()))
	return func(w http.ResponseWriter, r *http.Request) {
		content, isBlob := blobs[path.Base(r.URL.Path)]
		if !isBlob {
			content = manifest
			w.Header().Set("Content-Type", kind+"manifest.v1+json")
		}
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
	}
}
