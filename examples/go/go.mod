module pay

go 1.19
