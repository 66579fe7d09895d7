http:
  routers:
    shop:
      rule: PathPrefix(`/`)
      service: shop
  services:
    shop:
      loadBalancer:
        servers:
          - url: 'http://127.0.0.1:{{ env "PORT" }}'
