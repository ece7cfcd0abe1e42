module zms

go 1.24
