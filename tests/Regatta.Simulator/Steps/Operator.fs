namespace Regatta.Simulator

open System
open System.Collections.Generic
open System.Text.Json
open System.Text.RegularExpressions
open System.Threading.Tasks
open Regatta.Testing.Simulation

/// A command that a message advises, with the site at which to run it.
type Advice =
    {
        At: string
        Command: string
        /// It is only for something that is lost for good.
        IsLastResort: bool
    }

/// What `regatta status` says about the site at which it runs.
type private SiteStatus = { Site: string; Leads: bool; Messages: string list }

/// The person on call, who has the names of the sites, a shell and a watch, and does what the commands print.
type Operator(sites: string list, run: string -> string -> Task<CommandOutcome>, now: unit -> float, random: Random) =
    /// For how many seconds `status` must repeat its advice, and after how many something counts as lost for good.
    static let confirmationTime, lossTimeout = 3.0, 16.0

    static let repairCommand = Regex @"`regatta (?<command>(site promote --force|table adopt )[^`]*)`( at (?<place>[\w -]+))?"
    static let witnessChange = Regex "a change of witnesses waits|its vote does not count yet"
    static let extraOption = Regex @"(add|with) (?<option>--(skip-sites|give-up-tables) [\w,@-]+)"

    let advisedSince = Dictionary<Advice, float>()
    let tried = HashSet<Advice>()
    let followed = Event<Advice * CommandOutcome>()

    let status (site: string) =
        task {
            let! outcome = run site "status -o json"
            let field (name: string) (row: JsonElement) = row.GetProperty(name).ToString()

            let own (list: string) =
                [ if outcome.Output <> "" then yield! JsonElement.Parse(outcome.Output).GetProperty(list).EnumerateArray() ]
                |> List.filter (field "site" >> (=) site)

            return
                { Site = site
                  Leads = own "sites" |> List.exists (field "role" >> (=) "leader")
                  Messages = [ for row in own "problems" -> $"""{field "message" row}. {field "advice" row}: `{field "command" row}`""" ] }
        }

    /// The commands in a message from a site whose conditions hold. `leaders`: the sites that say that they lead.
    let adviceIn (leaders: string list) (site: string) (message: string) =
        [ for sentence in message.Split ". " do
              for found in repairCommand.Matches sentence do
                  let says (pattern: string) = Regex.IsMatch(sentence, pattern)
                  // The operator reads the plan, confirms it, and has a shell at each site.
                  let command = Regex.Replace(found.Groups["command"].Value, @" --dry-run| --yes| --(context|endpoints) \S+", "")

                  let places =
                      match List.ofArray (found.Groups["place"].Value.Split ' ') with
                      | "site" :: name :: _ -> List.filter ((=) name) sites
                      | "a" :: "site" :: _ -> List.except [ site ] sites
                      | "the" :: "leader" :: _ -> leaders
                      | _ -> if says "run this there|its writes at the leader site" then leaders else [ site ]

                  if not (says "leader site is lost|other site leads|that site is lost" && List.exists ((<>) site) leaders) then
                      for place in places -> { At = place; Command = command; IsLastResort = says "(is|are) lost" } ]

    /// Runs a command, and then what its error advises.
    let rec follow (leaders: string list) (retries: int) (advice: Advice) : Task =
        task {
            let! outcome = run advice.At $"{advice.Command} --yes"

            // A table can heal between the advice and the command. The refusal counts unless `status` has dropped the advice, too.
            // Advice with a context is for another site: after a rebuild, the last report of the former one has the same name.
            if outcome.Errors.Contains "there is nothing to adopt" then
                let! later = status advice.At
                if later.Messages |> List.exists _.Contains($"{advice.Command} --dry-run`") then followed.Trigger(advice, outcome)
            else
                followed.Trigger(advice, outcome)

            let optionsOf command = [ for option in Regex.Matches(command, @" (--\S+)( [^-]\S*)?") -> option.Groups[1].Value, option.Value ]

            let amend (addition: string) =
                let options = optionsOf addition @ optionsOf advice.Command |> List.distinctBy fst |> List.sort
                { advice with Command = "site promote" + String.concat "" (List.map snd options) }

            // Nobody gives up a table while the plan names a good copy.
            let hasCopy = outcome.Errors.Contains "to keep that copy"

            let next =
                [ for found in extraOption.Matches outcome.Errors do
                      if not hasCopy then amend (" " + found.Groups["option"].Value)
                  for other in adviceIn leaders advice.At outcome.Errors do
                      let losesCopy = hasCopy && other.Command.Contains "--give-up-tables"

                      if not losesCopy && (advice.IsLastResort || not other.IsLastResort) then
                          if other.At = advice.At then amend other.Command else other ]

            if outcome.Code <> 0 && retries > 0 && not next.IsEmpty then
                do! follow leaders (retries - 1) (List.randomChoiceWith random next)
        }

    /// The commands that undo the operator's own work, such as a revocation. They are for any site that leads.
    member val Undo = List<string>()

    member _.Followed = followed.Publish

    /// What `status` at a site says about a repair that it advises, or about witnesses whose votes do not count yet.
    member _.FindUnfinished(site: string) =
        task {
            let! own = status site
            return own.Messages |> List.tryFind (fun message -> repairCommand.IsMatch message || witnessChange.IsMatch message)
        }

    /// Asks all sites, and follows one piece of advice that has lasted. All machines and links must work. Repeat it until all is well.
    member operator.Repair() : Task =
        task {
            let! statuses = Task.WhenAll(List.map status sites)

            let leaders =
                [ for status in statuses do
                      if status.Leads then status.Site ]

            let advised =
                [ for status in statuses do
                      yield! List.collect (adviceIn leaders status.Site) status.Messages ]

            advisedSince.Keys |> Seq.except advised |> List.ofSeq |> List.iter (advisedSince.Remove >> ignore)
            advised |> List.iter (fun advice -> advisedSince.TryAdd(advice, now ()) |> ignore)
            let hasLasted seconds advice = advisedSince[advice] + seconds <= now ()

            let due =
                advised |> List.filter (fun advice -> hasLasted (if advice.IsLastResort then lossTimeout else confirmationTime) advice)

            for leader, command in Seq.allPairs leaders (Seq.distinct operator.Undo) do
                do! run leader command :> Task

            if not due.IsEmpty then
                let chosen = due |> List.distinct |> List.randomShuffleWith random |> List.minBy tried.Contains
                let isAdoption (advice: Advice) = advice.Command.StartsWith "table adopt"

                // Each site adopts for itself, so one decision covers them all.
                for advice in (if isAdoption chosen then due |> List.filter isAdoption |> List.distinct else [ chosen ]) do
                    tried.Add advice |> ignore
                    do! follow leaders 4 { advice with IsLastResort = hasLasted lossTimeout advice }
        }

    member operator.CloseIncident() =
        operator.Undo.Clear()
        advisedSince.Clear()
        tried.Clear()
