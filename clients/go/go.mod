module github.com/lockstep-dev/lockstep/clients/go

go 1.27
