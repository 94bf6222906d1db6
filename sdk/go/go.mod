module example.com/courant

go 1.23
