package main

import (
	"cmp"
	"net"
	"net/http"
	"strconv"

	"github.com/gin-gonic/gin"
	"go.opentelemetry.io/contrib/instrumentation/github.com/gin-gonic/gin/otelgin"
)

func serveGin(shop *Shop, listener net.Listener) error {
	router := gin.Default()
	router.Use(otelgin.Middleware("shop"))
	router.GET("/items/:id", ginHandler(shop.item, http.StatusOK))
	router.GET("/orders", ginHandler(shop.orders, http.StatusOK))
	router.GET("/health", ginHandler(shop.health, http.StatusOK))
	router.POST("/pay", ginHandler(shop.pay, http.StatusOK))
	router.GET("/report", ginHandler(shop.report, http.StatusOK))
	router.GET("/rates", ginHandler(shop.rates, http.StatusOK))
	router.GET("/slow", ginHandler(shop.slow, http.StatusOK))
	router.POST("/emails", ginHandler(shop.sendEmail, http.StatusAccepted))
	return router.RunListener(listener)
}

func ginHandler(act action, success int) gin.HandlerFunc {
	return func(c *gin.Context) {
		number, _ := strconv.Atoi(cmp.Or(c.Param("id"), c.Query("order"), c.Query("number")))
		body, err := act(c.Request.Context(), number)
		if err != nil {
			c.AbortWithError(httpStatus(err), err)
			return
		}
		c.String(success, body)
	}
}
