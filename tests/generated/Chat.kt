// Chats through the generated Kotlin client. with_mesh.py describes the environment.

import java.net.URLEncoder
import okhttp3.OkHttpClient
import org.openapitools.client.apis.*
import org.openapitools.client.infrastructure.*
import org.openapitools.client.models.*

const val ZOE = "shop|zoë"
val META = mapOf("item" to "lamp")
val app = authenticated("APP_TOKEN")
val bob = authenticated("BOB_TOKEN")

fun main() {
    val edge = System.getenv("EDGE")
    val order = CreateGroup(name = "Order 7", externalId = "o-7", members = listOf(ZOE, "bob"), meta = META)
    val chat = ConversationsApi(edge, app).createGroup(order).conversationId
    val listed = ConversationsApi(edge, app).listConversations(externalId = "o-7").conversations
    check(listed.single().conversationId == chat)

    converse(edge, chat)
    useOtherUnions(edge)
    readLaterRelease(System.getenv("LATER_EDGE"), chat)
}

fun converse(edge: String, chat: String) {
    val cursor = StreamApi(edge, bob).poll(waitMs = 0).cursor
    val question = PostMessage(conversationId = chat, clientMsgId = "m1", body = "Is it new?")
    val ack = MessagesApi(edge, app).postMessage(question, hearthUser = percentEncode(ZOE))
    val message = nextMessage(StreamApi(edge, bob), cursor)
    check(message.sender == ZOE && message.body == "Is it new?" && message.tsMs == ack.tsMs)

    MessagesApi(edge, bob).react(chat, ack.seq, "👍")
    ConversationsApi(edge, app).changeSettings(chat, ChangeSettings(frozen = true))
    val (reaction, freeze) = MessagesApi(edge, bob).readChanges(chat).changes.takeLast(2)
    check(reaction.type == "reaction" && reaction.payload.emoji == "👍")
    check(freeze.type == "conversation.updated" && freeze.payload.frozen == true)
    check(problemOf { ConversationsApi(edge, bob).leaveGroup(chat) }.code == "forbidden")
}

fun useOtherUnions(edge: String) {
    val condition = RuleCondition(kind = "words", words = listOf("scam"))
    ModerationApi(edge, app).setRules(RuleList(listOf(Rule(name = "scams", action = "flag", `when` = condition))))
    PushApi(edge, bob).registerPush("phone", PushRegistration(PushRegistration.Provider.fcm, token = "t"))
    check(DevicesApi(edge, bob).listDevices().devices.any { it.push == "fcm" })
}

fun readLaterRelease(edge: String, chat: String) {
    val group = ConversationsApi(edge, bob).readGroup(chat)
    check(group.kind == "added_later" && group.meta == META)
    check(MessagesApi(edge, bob).readChanges(chat).changes[0].type == "added_later")
    check(StreamApi(edge, bob).poll(waitMs = 0).events[0].type == "added_later")
    check(ModerationApi(edge, app).readRules().rules[0].`when`.kind == "added_later")
    // Models extend HashMap, which has its own `keys`.
    check(ComplianceApi(edge, app).readAttestationKeys().propertyKeys.isNotEmpty())
    check(problemOf { ModerationApi(edge, bob).readRules() }.code == "added_later")
}

/** A program with only one identity can set `ApiClient.accessToken` instead. */
fun authenticated(token: String): OkHttpClient =
    OkHttpClient.Builder().addInterceptor { chain ->
        chain.proceed(chain.request().newBuilder().header("Authorization", "Bearer ${System.getenv(token)}").build())
    }.build()

fun percentEncode(id: String) = URLEncoder.encode(id, "UTF-8").replace("+", "%20")

tailrec fun nextMessage(stream: StreamApi, cursor: String): EventPayload {
    val page = stream.poll(cursor = cursor, waitMs = 1000)
    return page.events.find { it.type == "message.new" }?.payload ?: nextMessage(stream, page.cursor)
}

fun problemOf(call: () -> Unit): Problem {
    val error = runCatching(call).exceptionOrNull() as ClientException
    val body = (error.response as ClientError<*>).body as String
    return checkNotNull(Serializer.moshi.adapter(Problem::class.java).fromJson(body))
}
