module slipway.local/tpm-seal

go 1.26.8

require github.com/google/go-tpm v0.9.8

require golang.org/x/sys v0.50.0 // indirect
