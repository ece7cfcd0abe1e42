module zms

go 1.27
