module dohle

go 1.21
