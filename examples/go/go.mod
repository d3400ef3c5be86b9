module pay

go 1.27
