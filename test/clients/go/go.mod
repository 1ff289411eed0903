module quorate/clients

go 1.27

require github.com/tursodatabase/libsql-client-go v0.0.0-20260528064733-9d5d30a29a60

require (
	github.com/antlr4-go/antlr/v4 v4.13.1 // indirect
	github.com/coder/websocket v1.8.17 // indirect
	golang.org/x/exp v0.0.0-20261211212107-2c960c75c82f // indirect
)
