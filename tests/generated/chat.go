// Chats through the generated Go client. with_mesh.py describes the environment.
package main

import (
	"context"
	"log"
	"net/http"
	"net/url"
	"os"
	"reflect"
	"slices"

	api "github.com/GIT_USER_ID/GIT_REPO_ID"
)

const zoe = "shop|zoë"

var (
	app  = context.WithValue(context.Background(), api.ContextAccessToken, os.Getenv("APP_TOKEN"))
	bob  = context.WithValue(context.Background(), api.ContextAccessToken, os.Getenv("BOB_TOKEN"))
	meta = map[string]any{"item": "lamp"}
)

func main() {
	client := connect("EDGE")
	order := api.CreateGroup{Name: "Order 7", Members: []string{zoe, "bob"}, Meta: meta}
	order.SetExternalId("o-7")
	chat := must(client.ConversationsAPI.CreateGroup(app).CreateGroup(order).Execute()).ConversationId
	listed := must(client.ConversationsAPI.ListConversations(app).ExternalId("o-7").Execute())
	expect(listed.Conversations[0].ConversationId, chat)

	converse(client, chat)
	useOtherUnions(client)
	readLaterRelease(connect("LATER_EDGE"), chat)
}

func converse(client *api.APIClient, chat string) {
	cursor := must(client.StreamAPI.Poll(bob).WaitMs(0).Execute()).Cursor
	question := api.PostMessage{ConversationId: chat, ClientMsgId: "m1", Body: api.PtrString("Is it new?")}
	ack := must(client.MessagesAPI.PostMessage(app).PostMessage(question).HearthUser(url.PathEscape(zoe)).Execute())
	message := nextMessage(client, cursor)
	expect(message.GetSender(), zoe)
	expect(message.GetBody(), "Is it new?")
	expect(message.GetTsMs(), ack.TsMs)

	must(client.MessagesAPI.React(bob, chat, ack.Seq, "👍").Execute())
	var freeze api.ChangeSettings
	freeze.SetFrozen(true)
	must(client.ConversationsAPI.ChangeSettings(app, chat).ChangeSettings(freeze).Execute())
	changes := must(client.MessagesAPI.ReadChanges(bob, chat).Execute()).Changes
	expect(changes[len(changes)-2].Payload.GetEmoji(), "👍")
	expect(changes[len(changes)-1].Payload.GetFrozen(), true)
	_, err := client.ConversationsAPI.LeaveGroup(bob, chat).Execute()
	expect(problemOf(err).Code, "forbidden")
}

func useOtherUnions(client *api.APIClient) {
	when := api.RuleCondition{Kind: api.PtrString("words"), Words: []string{"scam"}}
	rules := api.RuleList{Rules: []api.Rule{{Name: "scams", Action: "flag", When: when}}}
	must(client.ModerationAPI.SetRules(app).RuleList(rules).Execute())
	push := api.PushRegistration{Provider: "fcm", Token: api.PtrString("t")}
	_, err := client.PushAPI.RegisterPush(bob, "phone").PushRegistration(push).Execute()
	expect(err, nil)
	devices := must(client.DevicesAPI.ListDevices(bob).Execute()).Devices
	expect(slices.ContainsFunc(devices, func(it api.DeviceEntry) bool { return it.GetPush() == "fcm" }), true)
}

func readLaterRelease(client *api.APIClient, chat string) {
	group := must(client.ConversationsAPI.ReadGroup(bob, chat).Execute())
	expect(group.Kind, "added_later")
	expect(group.Meta, meta)
	expect(must(client.MessagesAPI.ReadChanges(bob, chat).Execute()).Changes[0].Type, "added_later")
	expect(must(client.StreamAPI.Poll(bob).WaitMs(0).Execute()).Events[0].Type, "added_later")
	expect(must(client.ModerationAPI.ReadRules(app).Execute()).Rules[0].When.GetKind(), "added_later")
	must(client.DevicesAPI.ListDevices(bob).Execute())
	_, _, err := client.ModerationAPI.ReadRules(bob).Execute()
	expect(problemOf(err).Code, "added_later")
}

func connect(edge string) *api.APIClient {
	config := api.NewConfiguration()
	config.Servers = api.ServerConfigurations{{URL: os.Getenv(edge)}}
	return api.NewAPIClient(config)
}

func nextMessage(client *api.APIClient, cursor string) api.EventPayload {
	for {
		page := must(client.StreamAPI.Poll(bob).Cursor(cursor).WaitMs(1000).Execute())
		for _, event := range page.Events {
			if event.Type == "message.new" {
				return event.Payload
			}
		}
		cursor = page.Cursor
	}
}

func problemOf(err error) api.Problem {
	return err.(*api.GenericOpenAPIError).Model().(api.Problem)
}

func must[T any](value T, _ *http.Response, err error) T {
	expect(err, nil)
	return value
}

func expect(actual, expected any) {
	if !reflect.DeepEqual(actual, expected) {
		log.Panicf("got %v, expected %v", actual, expected)
	}
}
